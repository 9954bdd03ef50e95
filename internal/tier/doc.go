// Package tier keeps the old records of a partition in a bucket, and reads a partition wherever its records are.
//
// An object has blocks of stored batches, and then a table of these blocks, with links to the tables of earlier
// objects. The replicated state has the newest links (state.TierLink). Each step holds the SHA-256 of the next, so
// whoever can write to the bucket can make records unreadable, but cannot change them. Everything is encrypted with
// keys that only the state has. Objects never change.
//
//   - Only the state says that records are deleted or given up. A slow, missing or damaged object is an error, never a
//     gap, and only for its own records.
//   - Log.Read never waits for the bucket: it starts a download, and returns a Pending.
//   - Downloads are bounded in number and memory, for the node and for each identity. Nothing is cached on disk.
//
// The package does not decide when objects are written or deleted; package offloader does.
package tier
