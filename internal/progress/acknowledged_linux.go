package progress

import (
	"net"

	"golang.org/x/sys/unix"
)

// acknowledgedBytes returns how many bytes the peer's TCP has acknowledged, or 0 if that is not known.
func acknowledgedBytes(c net.Conn) (bytes uint64) {
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return 0
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return 0
	}

	_ = raw.Control(func(fd uintptr) { // fails only on a closed connection
		info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
		if err == nil {
			bytes = info.Bytes_acked
		}
	})
	return bytes
}
