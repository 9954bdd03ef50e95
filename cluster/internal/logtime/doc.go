// Package logtime keeps the time that stamps the entries of the raft log. Times in the log may be compared only with
// this time, never with the wall clock of a node (docs/internals/design.md).
//
// Each node has a Clock that runs on elapsed time. The leader's Synchronizer compares it with the wall clocks of all
// voters, and changes log time only if a majority of them is on one side of it. So a single wrong clock changes
// nothing. A Comparer tells a node whether its own wall clock is such a wrong one.
package logtime
