// Package cleaner finds the records that compacted topics no longer need. It runs on the leader, and lists their
// offsets in Merge commands. So all replicas remove the same records, whatever their version, clock or memory.
//
// A pass over a partition first reads a window of new records, and notes the latest offset of each key. Then it reads
// the partition from its start, and notes every record with a later one as obsolete. The window ends when it has too
// many keys; the next pass continues there. Obsolete records wait in memory until their segment is worth rewriting.
//
// When all records that a window replaces are gone, the command MarkClean stores the window's end as the partition's
// clean offset, with the time. After the topic's tombstone age, another pass finds the tombstones below that offset. It
// checks that their keys have no older records.
//
// In a queue, it removes the acknowledged records behind one that must be kept. The state knows which these are.
//
// Only the clean offsets are durable. A new leader starts from them.
package cleaner
