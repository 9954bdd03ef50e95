// Package apply has what every subject needs to apply a command: its Result, its Effects, the Limits, and the counts of
// what each identity uses.
//
// This package is not part of the stable API, and may change in any release.
package apply
