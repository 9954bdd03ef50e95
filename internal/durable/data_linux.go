package durable

import (
	"cmp"
	"os"
	"syscall"
)

// SyncData makes the content of a file durable, with everything that is needed to read it. Its times may be lost, which
// often saves a write.
func SyncData(f File) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	closed := raw.Control(func(fd uintptr) {
		for err = syscall.EINTR; err == syscall.EINTR; {
			err = syscall.Fdatasync(int(fd))
		}
	})
	return cmp.Or(closed, os.NewSyscallError("fdatasync", err))
}
