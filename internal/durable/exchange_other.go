//go:build !linux

package durable

import "os"

// Exchange atomically gives the file from the name to. On this system, the replaced file is deleted.
func Exchange(from, to string) error { return os.Rename(from, to) }
