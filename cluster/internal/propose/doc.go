// Package propose takes commands to the raft log, wherever the leader is. They wait in one Queue and leave it in
// batches for one of two destinations: the log of this node while it leads (commit.go), or else a link to the leader
// (forward.go), where a ForwardServer adds them to the leader's queue.
//
// Invariants: each command gets exactly one answer; a destination has answered everything before the next one gets
// anything, so answers keep the order of the queue; a command is reported as rejected only if it can never be applied,
// and as unknown if it may have reached the log. A command with a Recheck keeps its place when the policy changes; only
// the rejection of a stale command without one can be answered before it.
//
// It does not know raft.
package propose
