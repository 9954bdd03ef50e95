// Package failpoint names the moments at which a disk or a process can fail, so that a test
// can make it fail exactly there.
//
// points.go lists every step; tests inject each failure at each of them. A persistent step lies between two points of
// one name:
//
//	if err := failpoint.Before("wal.append"); err != nil { return err }
//	... the step ...
//	return failpoint.After("wal.append")
//
// An unarmed point costs one atomic load. A point is armed by Arm, or by ArmFromEnv, which only
// test binaries call: the release binary never reads the variable.
package failpoint
