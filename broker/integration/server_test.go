// Package integration tests whole nodes through the native protocol. These tests are not in the packages that they
// test, so that go test compiles the broker only once, and links one program for all of them.
package integration

import (
	"github.com/waxwing-mq/waxwing/broker"
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
)

// sessionNode is what the callers of a server share.
func sessionNode(s *broker.Server) *session.Node { return *brokertest.Field[*session.Node](s, "node") }

// takeHandshakeSlots takes every handshake slot of the client port until release.
func takeHandshakeSlots(s *broker.Server) (release func()) {
	slots := sessionNode(s).Handshakes[identity.ClientPort].Slots
	for range cap(slots) {
		slots <- struct{}{}
	}
	return func() {
		for range cap(slots) {
			<-slots
		}
	}
}

// requestKinds are the kinds of the table, for tests that must cover each.
func requestKinds() map[protocol.Kind]string {
	kinds := map[protocol.Kind]string{}
	for k, r := range broker.Requests() {
		if r.Right.Verb != 0 {
			kinds[k] = r.Right.Verb.String()
		} else {
			kinds[k] = ""
		}
	}
	return kinds
}

// rightOf is the right in a row of the table.
func rightOf(k protocol.Kind) session.Right { return broker.Requests()[k].Right }

// followPartitions counts positions in partitions for the identity of each connection, as if it had subscriptions.
func followPartitions(s *broker.Server, n int) {
	for _, c := range sessionNode(s).Callers() {
		c.Account.Partitions.Add(int64(n))
	}
}

// keepsOf is the declaration in a row of the table.
func keepsOf(k protocol.Kind) apierror.Keeps { return broker.Requests()[k].Keeps }
