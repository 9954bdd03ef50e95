package durable

import (
	"cmp"
	"os"
	"syscall"
)

// SyncData makes the content of a file durable, with the metadata that is needed to read it. Its timestamps may be
// lost, which often saves a write.
func SyncData(f File) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}

	closed := raw.Control(func(fd uintptr) {
		// Repeat the call if a signal interrupts it.
		for err = syscall.EINTR; err == syscall.EINTR; {
			err = syscall.Fdatasync(int(fd))
		}
	})
	return cmp.Or(closed, os.NewSyscallError("fdatasync", err))
}
