// Package manage handles the requests that change or show the cluster: topics, consumer groups, policy, revocations,
// nodes, storage and snapshots. Each handler takes a session.Caller, which makes the decisions about rights.
package manage
