package storage

import (
	"os"

	"golang.org/x/sys/unix"

	"github.com/waxwing-mq/waxwing/internal/pagecache"
)

// mapCopy writes bytes to a file without a name in a folder, and maps that for reading.
func mapCopy(dir string, b []byte) (mapped []byte, unmap func(), err error) {
	f, err := os.OpenFile(dir, os.O_RDWR|unix.O_TMPFILE, 0o600)
	if err != nil {
		return nil, nil, err
	}
	defer f.Close()

	if _, err := f.Write(b); err != nil {
		return nil, nil, err
	}

	// The kernel can reclaim only clean pages.
	pagecache.StartWriting(f, 0)
	mapped, err = unix.Mmap(int(f.Fd()), 0, len(b), unix.PROT_READ, unix.MAP_SHARED)
	return mapped, func() { _ = unix.Munmap(mapped) }, err
}
