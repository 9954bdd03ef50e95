// Package storage stores committed batches: the newest in memory, and all of them in segments, each of which is a
// Badger database. It knows nothing about topics, consumers or raft. It gets batches in order, by partition ID, and
// signals when a partition grows. Its owner decides where segments end, and provides the checkpoint that is stored with
// each.
//
// Log appends, reads, seals and merges. Its parts do the rest: Scrubber (scrub.go), Repairer (missing.go, repair.go),
// Importer (receive.go, install.go) and Exporter (pin.go, listing.go, export.go).
//
// Invariants:
//   - The offsets of a partition are dense.
//   - An appended batch is readable immediately, until it is trimmed or its partition is dropped.
//   - A batch is removed from memory only after Badger has it.
//   - A missing batch, or one with a wrong CRC, is reported as ErrCorrupt and never skipped.
//   - A sealed segment is durable, was read back from disk, and never changes.
//
// Unsealed segments are not durable. The raft log has their batches (docs/internals/storage.md). A start
// deletes the folders of unsealed segments, and the replay of the raft log writes them again.
//
// Terms:
//   - The tail of a partition is its newest batches, which are in memory. Any other read is cold.
//   - A value is one entry in Badger, with consecutive batches of one partition.
//   - An extent is the range of one partition's records in one segment.
//   - The summary of a sealed segment is the content of its file SEALED.
//   - The head is the newest sealed segment.
//   - The layout is the list of segments that every replica should have; see package plan.
//   - The guard is the free disk space below which publishes are refused.
//
// This package is not part of the stable API, and may change in any release.
package storage
