//go:build !linux

package serve

// CloseSockets does nothing here. Only brokers need it, and they run on Linux.
func CloseSockets() {}
