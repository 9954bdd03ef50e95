// Package readindex finds the read index for linearizable reads (Ongaro's thesis, section 6.4).
//
// A linearizable read shows everything that was acknowledged to any client before the read began. Any node serves it:
// the leader confirms that it still leads and returns its commit index, and the node waits until it has applied that
// entry. No clock is involved (docs/internals/raft.md).
package readindex
