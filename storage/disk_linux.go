package storage

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// Preallocate reserves the bytes [offset, offset+size) of f on disk without changing the file's length. Otherwise a
// write to a mapped file on a full disk would cause a signal instead of an error. If the file system does not support
// this, Preallocate does nothing.
func Preallocate(f *os.File, offset, size int64) error {
	err := unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_KEEP_SIZE, offset, size)
	if errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.ENOSYS) {
		return nil
	}
	return err
}
