// Package sim simulates a node in one goroutine and without a disk. It applies entries, rotates, seals, merges and
// deletes segments, trims the raft log, and crashes between any two steps. After each restart it compares the node with
// a model that never fails.
//
// Real code makes the decisions: state.Machine with its checkpoints, and storage/plan. Slices replace databases, files
// and raft. As on a disk, data that was not fsynced may or may not survive a crash.
//
// The same seed gives the same run in any process. Failpoint, power-cut and crash tests cover Badger, raft and the file
// system.
package sim
