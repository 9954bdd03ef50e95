// Package propose takes commands to the raft log, wherever the leader is. They wait in one Queue and leave it in
// batches for one of two destinations: the log of this node while it leads (commit.go), or else a link to the leader
// (forward.go), where a ForwardServer adds them to the leader's queue.
//
// Invariants:
//
//   - Each command gets exactly one answer.
//   - Destinations take turns. One has answered everything before the next gets anything, so answers keep the order of
//     the queue.
//   - A command is reported as rejected only if it can never be applied, and as unknown if it may have reached the log.
//   - A command with a Recheck keeps its place when the policy changes. Only the rejection of a stale command without
//     a Recheck can overtake it.
//
// It does not know raft.
package propose
