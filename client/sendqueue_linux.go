package client

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// sendQueue returns how many bytes the peer has received on a TCP connection, and whether more are queued.
func sendQueue(c net.Conn) (taken uint64, more bool) {
	raw, ok := c.(syscall.Conn)
	if !ok {
		return 0, false
	}

	rc, err := raw.SyscallConn()
	if err != nil {
		return 0, false
	}

	rc.Control(func(fd uintptr) {
		if i, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			taken = i.Bytes_acked
			more = i.Unacked > 0 || i.Notsent_bytes > 0
		}
	})
	return taken, more
}
