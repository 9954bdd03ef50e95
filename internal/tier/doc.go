// Package tier keeps the old records of a partition in a bucket, and reads a partition wherever its records are.
//
// A data object has blocks of stored batches, and then a table of these blocks. Lists lead to the tables, and the
// replicated state has the first list, the head (state.Tier). Each step holds the SHA-256 of the next, so whoever can
// write to the bucket can make records unreadable, but cannot change them. Everything is encrypted with keys that only
// the state has. Objects never change.
//
//   - Only the state's Low says that records are deleted. A slow, missing or damaged object is an error, never a gap.
//   - Log.Read never waits for the bucket: it starts a download, and returns a Pending.
//   - Downloads are bounded in number and memory, for the node and for each identity. Nothing is cached on disk.
//
// The package does not decide when objects are written or deleted; package offloader does.
package tier
