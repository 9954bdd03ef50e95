// Package mutant tests the tests: it builds the project with known faults, one at a time, and checks that the test for
// each fault fails (scenario S-03).
//
// A fault is a file in testdata/mutants: a few lines of "Name: value", then a unified diff. The diff must apply to the
// tree as it is, the code must compile with it, and the named test must pass without it and fail by an assertion of its
// own with it; a panic, a time-out or a skip is not enough. A crash only counts if the file names its signal.
//
// No file of the project is changed: the compiler reads patched copies. The package does not invent faults.
//
// This package is not part of the stable API, and may change in any release.
package mutant
