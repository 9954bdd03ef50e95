// Package feature names each rule that depends on the cluster version. Ask a view with Has.
//
// Replicas with different releases must get the same results, so a rule never changes within a cluster version. The
// kinds of commands have their versions in the state machine's table, and settings have theirs in package setting.
//
// This package is not part of the stable API, and may change in any release.
package feature
