// Package memberstate has the cluster's nodes, their ticket keys, and what Kafka's clients know of them. Raft itself
// keeps who votes.
//
// This package is not part of the stable API, and may change in any release.
package memberstate
