// Package background shares a node's processors between the foreground, which appends records to the log, and work
// that can wait (docs/internals/resources.md).
//
//   - While nothing is appended, all work runs at full speed, unless it is suspended for an election.
//   - Otherwise sealing, merging, compacting, scrubbing and deleting take turns in slices of about a millisecond, and
//     get a share of the cores together. Readers of sealed segments get another share.
//   - Work that has fallen behind runs at full speed.
//   - If that is not enough, publishers are throttled. The limit expires unless it is renewed.
//
// Nothing here waits for an event. Every pause has a known end, so the scheduler cannot cause a deadlock.
//
// Problems tracks which background jobs are failing.
package background
