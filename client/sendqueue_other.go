//go:build !linux

package client

import "net"

// sendQueue works on Linux only. Elsewhere a broker counts as dead if the queued bytes need more than 5 s to reach it.
func sendQueue(net.Conn) (taken uint64, more bool) { return 0, false }
