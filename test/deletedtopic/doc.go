// Package deletedtopic tests `waxwing topic restore` with real processes: while the command and the leader are killed,
// with a damaged archive, and with full disks. It has only tests. They run from the full suite on, and only on Linux.
//
// This package is not part of the stable API, and may change in any release.
package deletedtopic
