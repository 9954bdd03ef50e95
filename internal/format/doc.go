// Package format holds the version of every format that Waxwing writes, and the error for a newer one.
//
// The cluster version is one number in the replicated state. It decides which version of each stored format the nodes
// write, so a new program writes what the old one can read until an admin finalizes the upgrade. Connections negotiate
// their version instead. docs/internals/formats.md has the table and the reasons.
//
// To change a format: raise the constant released, and add that number to the lists of the format and of DataFolder.
// Write the new version only where At returns it, and go on reading the old ones. A new kind of command is a change of
// Command. A change of Batch is also one of Wire, and its version must stay below 128, where short batches begin. Then
// add a line to the table, and a golden set (package test/harness/golden).
//
// The build tag nextformats makes the program that the upgrade test upgrades to. It has one more cluster version, which
// raises every format and adds a field to it. Never use it with real data.
package format
