// Package integration tests the client with real brokers. These tests are not in package client, because go mod tidy
// would then put the broker's libraries into the go.sum of every module that imports the client.
package integration

import "github.com/waxwing-mq/waxwing/test/harness/clienttest"

var (
	check         = clienttest.Check
	errOf         = clienttest.ErrOf
	body          = clienttest.Body
	publishMany   = clienttest.PublishMany
	publishRounds = clienttest.PublishRounds
	subscribe     = clienttest.Subscribe
	readAll       = clienttest.ReadAll
	wantBodies    = clienttest.WantBodies
	replace       = clienttest.Replace
	startLoad     = clienttest.StartLoad
)
