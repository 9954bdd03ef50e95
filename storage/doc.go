// Package storage stores committed batches: the newest in memory, and all of them in segments, each of which is a
// Badger database. It knows nothing about topics, consumers or raft. It gets batches in order, by partition ID, and
// signals when a partition grows. Its owner decides where segments end, and provides the checkpoint that is stored with
// each.
//
// Invariants:
//   - The offsets of a partition are dense.
//   - An appended batch is readable immediately, until it is trimmed or its partition is dropped.
//   - A batch is removed from memory only after Badger has it.
//   - A missing batch, or one with a wrong CRC, is reported as ErrCorrupt and never skipped.
//   - A sealed segment is durable, was read back from disk, and never changes.
//
// Unsealed segments are not durable. The raft log has their batches (docs/internals/design.md section 7). A start deletes the
// folders of unsealed segments, and the replay of the raft log writes them again.
package storage
