package owner

import (
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// AsCaller lets the calling goroutine, and no other, open files as before Become, until it calls end. It is for input
// that cannot be opened in advance.
func AsCaller() (end func()) {
	owner := os.Geteuid()
	if os.Getuid() != root || owner == root {
		return func() {}
	}

	// Linux keeps this ID for each thread. A thread may always choose its real or its effective ID.
	runtime.LockOSThread()
	_ = unix.Setfsuid(root)

	return func() {
		_ = unix.Setfsuid(owner)
		runtime.UnlockOSThread()
	}
}
