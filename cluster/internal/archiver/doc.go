// Package archiver writes the archive while this node leads: committed entries at short intervals, and from time to
// time the sealed segments and a base, which is the state from which a restore starts. It deletes the objects that no
// restore within Keep needs. Package archive has the format.
//
//   - Nothing waits for the bucket. The raft log and pinned segments are held only as long as the node can afford it.
//   - The bucket is the only record of progress. Each term begins by reading it, so leaders need no lease.
//   - A base is written last: after its segments, and after the log that it needs.
//   - It neither continues nor deletes what another cluster with its ID has written; see package cloneguard.
//   - Only a newer base makes an object obsolete, never its age alone.
//
// The archiver cannot decrypt its objects. It notices damage by signatures and checksums, and only in the newest base
// and its segments.
package archiver
