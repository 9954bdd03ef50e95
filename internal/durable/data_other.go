//go:build !linux

package durable

// SyncData makes the content of a file durable. On this system that includes its times.
func SyncData(f File) error { return f.Sync() }
