//go:build !linux

package failpoint

import (
	"os"
	"syscall"
)

// stop halts the process, but perhaps not at once: this system cannot send a signal to the calling thread.
func stop() { _ = syscall.Kill(os.Getpid(), syscall.SIGSTOP) }
