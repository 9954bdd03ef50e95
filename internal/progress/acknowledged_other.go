//go:build !linux

package progress

import "net"

// acknowledgedBytes is known only on Linux.
func acknowledgedBytes(net.Conn) uint64 { return 0 }
