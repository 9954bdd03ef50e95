// Package plan makes the decisions about segments: which ones a start keeps, which ones are deleted or merged, how much
// of the raft log stays, whether log and segments match, and whether records are missing.
//
// The Layout in the replicated state says which segments exist; a Replica compares one node with it.
//
// Every function is pure and works on numbers only. The packages storage and cluster carry out the decisions, and
// test/sim tests the same functions with thousands of simulated crashes.
//
// This package is not part of the stable API, and may change in any release.
package plan
