// Package manage handles the requests that change or show the cluster: topics, consumer groups, policy, revocations,
// nodes, storage and snapshots. Each handler takes a session.Caller, which makes the decisions about rights.
//
// The table of requests in package broker has checked the main right before a handler runs. Handlers run on any node,
// whose state may be behind the leader's. A handler that must decide on the latest state therefore first calls
// Caller.After with protocol.AfterLinearizable.
package manage
