// Package tier keeps the old records of a partition in a bucket, and reads a partition wherever its records are.
//
// An object has blocks of stored batches, and then a table of these blocks, with links to the tables of earlier
// objects. The replicated state has links to the newest objects, and to ever fewer of the older ones
// (tierstate.TierLink). A link holds the SHA-256 of its table, and a table those of its blocks. So write access to the
// bucket is enough to make records unreadable, but not to change them. Everything is encrypted with keys that only the
// state has.
//
// # Records
//
// Three offsets of topicstate.Partition say where a record is:
//
//	              Low                       Local()                  Next
//	--- deleted ---|--- tiered (in bucket) ---|--- local (on disks) ---|
//
//	        ChangeTiers            object missing or damaged             an administrator
//	local --------------> tiered ----------------------------> damaged ------------------> given up
//	  |                     |    <----------------------------    |                           |
//	  |                     |          object put back            |                           |
//	  +---------------------+------------------+------------------+---------------------------+
//	                                           | Low rises: retention or a purge
//	                                           v
//	                                        deleted
//
// A read of a damaged record returns a Damage. Each node finds damage by itself, and keeps it in Losses as an "open
// loss". All other steps are commands of the replicated state. Offsets that were given up are read as empty batches.
//
// # Objects
//
//	Writer uploads it,            a majority finds it,           its records are deleted,
//	and reads it back             and ChangeTiers applies        or Writer.Erase replaces it
//	-----------------> uploaded -------------------------> live ----------------------------> garbage --> deleted
//	                      |                                                                      ^    by a sweep
//	                      +------------------- the command fails, or is never proposed ----------+
//
// A GC snapshot (tierstate.GCSnapshot) is a copy of the links of all partitions at one raft entry. If an object was
// begun before that entry and cannot be reached from the snapshot, no later state needs it. A sweep deletes such an
// object once the archive can no longer restore an earlier state.
//
// # Invariants
//
//   - An object never changes, and is read only if the state leads to it.
//   - The objects of a partition cover all offsets from Low to Local()-1, without a gap.
//   - Only the state says that records are deleted or given up. A slow, missing or damaged object is an error, never a
//     gap. It affects only its own records, and those to which no intact object has a link.
//   - A missing object counts as damage for readers only if the bucket has the tier's marker, a small object that
//     identifies the bucket. Otherwise the node has the wrong bucket.
//   - Log.Read never waits for the bucket: it starts a download, and returns a Pending.
//   - Downloads are bounded in number and memory, for the node and for each identity. Nothing is cached on disk.
//
// The package does not decide when objects are written or deleted; package offloader does.
//
// This package is not part of the stable API, and may change in any release.
package tier
