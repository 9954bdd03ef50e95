// Package wallclock gives Go programs a wall clock that a test can set while they run. Elapsed time is not affected, as
// on a machine whose clock is stepped.
//
// Linux has no namespace for the wall clock, and libfaketime does not reach Go. A switch in the product would let an
// environment variable revive expired certificates. So this package patches a copy of the linked program: at its start
// the copy maps a file, and the runtime adds the number in that file to every reading of the wall clock.
//
// It works on linux/amd64, and skips the test on other processors.
//
// This package is not part of the stable API, and may change in any release.
package wallclock
