// Package sim simulates three nodes in one goroutine and without a disk. They apply entries, trim the raft log, and
// rotate, seal, merge, delete, repair and install segments, each at its own speed. They crash between any two steps,
// run out of space, and lose segments and the MANIFEST. They are compared with a model that never fails, and must end
// with the same segments.
//
// Real code makes the decisions: state.Machine with its checkpoints, and storage/plan. Slices replace databases, files
// and raft. As on a disk, data that was not fsynced may or may not survive a crash.
//
// The same seed gives the same run in any process. Failpoint, power-cut and crash tests cover Badger, raft and the file
// system.
//
// This package is not part of the stable API, and may change in any release.
package sim
