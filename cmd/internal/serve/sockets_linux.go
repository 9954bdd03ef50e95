package serve

import (
	"os"
	"strconv"
	"syscall"
)

// CloseSockets ends every TCP listener of this process, and then every connection. A process whose disk hangs stays
// after its exit until the disk answers, and its sockets with it: clients and other nodes would wait for a broker that
// is gone. It touches no disk.
func CloseSockets() {
	// Listeners (1) come before connections (0), so that a client that loses its connection cannot open a new one.
	for _, listens := range []int{1, 0} {
		entries, _ := os.ReadDir("/proc/self/fd")
		for _, e := range entries {
			if fd, err := strconv.Atoi(e.Name()); err == nil && isTCP(fd, listens) {
				syscall.Shutdown(fd, syscall.SHUT_RDWR)
			}
		}
	}
}

// isTCP reports whether fd is a TCP listener, if listens is 1, or a TCP connection, if it is 0. Unix sockets are
// excluded, because the log may go to one.
func isTCP(fd, listens int) bool {
	address, err := syscall.Getsockname(fd)
	if err != nil {
		return false
	}
	if _, local := address.(*syscall.SockaddrUnix); local {
		return false
	}
	accepts, err := syscall.GetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_ACCEPTCONN)
	return err == nil && accepts == listens
}
