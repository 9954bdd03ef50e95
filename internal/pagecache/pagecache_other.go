//go:build !linux

package pagecache

import (
	"errors"
	"os"
)

// Forget does nothing on this system, so a read-back may check memory instead of the disk.
func Forget(*os.File) error { return nil }

// ForgetStart does nothing on this system.
func ForgetStart(string, int64) {}

// StartWriting does nothing on this system.
func StartWriting(*os.File, int64) {}

func populate(*os.File, int64, int64) error { return errors.ErrUnsupported }
