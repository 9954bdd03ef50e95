// Package divergence notices that replicas have applied different entries, which only a fault of the program or of the
// hardware can cause (docs/internals/raft.md).
//
// Every second each node compares the hash chain of its state with that of every voter. A node that a majority of the
// voters contradicts ends. While nodes differ and no majority agrees, the leader refuses writes.
//
// It repairs nothing, and does not notice nodes that apply the same entries differently: segmentsync.Repairer does.
package divergence
