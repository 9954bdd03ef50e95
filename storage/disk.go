package storage

import (
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// diskSpace returns the free and total space of the file system that contains dir. Both exclude the blocks that are
// reserved for root.
func diskSpace(dir string) (free, total uint64, err error) {
	var s unix.Statfs_t
	if err := unix.Statfs(dir, &s); err != nil {
		return 0, 0, fmt.Errorf("free space of %s: %w", dir, err)
	}
	reserved := s.Bfree - min(s.Bavail, s.Bfree)
	return s.Bavail * uint64(s.Bsize), (s.Blocks - reserved) * uint64(s.Bsize), nil
}

// allocatedBytes returns the disk space of a file.
func allocatedBytes(info os.FileInfo) int64 {
	const blockBytes = 512 // stat(2)
	return info.Sys().(*syscall.Stat_t).Blocks * blockBytes
}

// fileSum returns the CRC-32C of a file.
func fileSum(name string) (uint32, error) {
	f, err := os.Open(name)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	h := crc32.New(castagnoli)
	_, err = io.Copy(h, f)
	return h.Sum32(), err
}
