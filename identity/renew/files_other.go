//go:build !(linux || darwin || freebsd || netbsd || openbsd)

package renew

import "os"

// CheckWritable finds no fault on this system.
func (Files) CheckWritable() error { return nil }

func isOfRoot(os.FileInfo) bool { return false }
