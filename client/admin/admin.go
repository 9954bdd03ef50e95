// Package admin has the operator's calls of the Go client. A service that publishes and reads does not need it; package
// client also manages topics and groups.
//
// [New] wraps a connected client, and uses its certificate, its connection and its timeouts:
//
//	status, err := admin.New(c).Cluster().Status(ctx)
//
// The calls are sorted by what they manage:
//
//	[Client.Cluster]       nodes, their clients, upgrades and failovers
//	[Client.Storage]       the log on the disk of one node
//	[Client.Policy]        who may do what
//	[Client.Certificates]  enrollment tokens, and the certificates that brokers have issued
//	[Client.Revocations]   revoked identities, keys and certificates
//	[Client.SaveSnapshot]  backups
//	[Client.Transactions]  open transactions of Kafka producers
//
// Errors and contexts work as in package client. All types are safe for concurrent use.
package admin

import (
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/internal/rpc"
)

// Client makes an operator's calls through a [client.Client]. It holds nothing of its own, so it needs no Close.
type Client struct{ caller rpc.Caller }

// New wraps c. It sends no request, and the result works until c is closed.
func New(c *client.Client) *Client { return &Client{rpc.CallerOf(c)} }
