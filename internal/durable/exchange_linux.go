package durable

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// Exchange atomically gives the file from the name to. Where the file system supports it, the replaced file gets the
// name from, and keeps its disk space. Call SyncDir to make the change durable.
func Exchange(from, to string) error {
	err := unix.Renameat2(unix.AT_FDCWD, from, unix.AT_FDCWD, to, unix.RENAME_EXCHANGE)
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EINVAL) || errors.Is(err, errors.ErrUnsupported) {
		return os.Rename(from, to)
	}
	if err != nil {
		return &os.LinkError{Op: "rename", Old: from, New: to, Err: err}
	}
	return nil
}
