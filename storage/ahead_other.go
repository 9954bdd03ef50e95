//go:build !linux

package storage

// On other systems, read-ahead is left to the kernel.
func readNothingAhead(string) error { return nil }

func readAhead([]byte) {}
