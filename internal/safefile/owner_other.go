//go:build !unix

package safefile

import "os"

// CopyOwner does nothing on this system.
func CopyOwner(*os.File, os.FileInfo) error { return nil }
