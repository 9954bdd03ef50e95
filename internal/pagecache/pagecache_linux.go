package pagecache

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// Forget drops a file from the page cache, so that the next read comes from the disk. Pages that are mapped or not
// written yet stay.
func Forget(f *os.File) error { return unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED) }

// ForgetStart is like Forget, for the first bytes of a file. It ignores all errors, including a missing file.
func ForgetStart(path string, bytes int64) {
	if f, err := os.Open(path); err == nil {
		_ = unix.Fadvise(int(f.Fd()), 0, bytes, unix.FADV_DONTNEED)
		_ = f.Close()
	}
}

// StartWriting asks the kernel to start writing the dirty pages in the first bytes of a file, or in all of it if bytes
// is 0. It does not wait, and a later fsync still reports all errors. That fsync then has little left to write. An
// fsync of 256 MiB would delay every other fsync on the same disk.
func StartWriting(f *os.File, bytes int64) {
	_ = unix.SyncFileRange(int(f.Fd()), 0, bytes, unix.SYNC_FILE_RANGE_WRITE)
}

// populate reads a part of a file into the page cache, without copying it. at is a multiple of the page size. It fails
// before Linux 5.14.
func populate(f *os.File, at, size int64) error {
	mapped, err := unix.Mmap(int(f.Fd()), at, int(size), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return err
	}

	// Huge pages cost far less to allocate, to map and to free. A kernel without them refuses the advice.
	_ = unix.Madvise(mapped, unix.MADV_HUGEPAGE)

	err = unix.Madvise(mapped, unix.MADV_POPULATE_READ)
	return errors.Join(err, unix.Munmap(mapped))
}
