// Package timeline says when a state is: its last entry, its log time, its cluster version and its epoch. The only
// clock of the state machine is log time, which never falls.
//
// This package is not part of the stable API, and may change in any release.
package timeline
