// Package backlog measures the jobs that queues hold, and decides whether a queue has room for more.
//
// The state machine knows offsets, but not which of them have a record, how large that is, or when it expires. So
// Reader reads the records from this node's storage. Meter remembers what was read, and adds the batches that this node
// has admitted since.
//
// Nothing here is replicated. Each node admits by its own copy of the state, so batches that arrive at several nodes at
// the same moment can take a queue beyond its limit. The package does not know who publishes; package session decides
// which limit applies to a client.
//
// This package is not part of the stable API, and may change in any release.
package backlog
