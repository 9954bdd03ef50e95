//go:build !linux

package storage

import "os"

// Preallocate does nothing on this system.
func Preallocate(*os.File, int64, int64) error { return nil }
