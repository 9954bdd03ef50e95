package raftlog_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"unsafe"

	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestOldEntriesLeaveThePageCache: of a log of several files, the page cache keeps about one.
func TestOldEntriesLeaveThePageCache(t *testing.T) {
	suite.Need(t, suite.Check)
	const fileBytes, files, entryBytes = 8 << 20, 4, 256 << 10
	if !dropsPages(t) {
		t.Skip("the file system of the temporary folder keeps its files in memory")
	}

	dir := t.TempDir()
	w, err := raftlog.OpenWAL(dir, fileBytes)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()

	for i := range uint64(files * fileBytes / entryBytes) {
		if err := w.StoreLog(&raft.Log{Index: i + 1, Term: 1, Data: make([]byte, entryBytes)}); err != nil {
			t.Fatal(err)
		}
	}

	names, err := filepath.Glob(filepath.Join(dir, "*.wal"))
	if err != nil || len(names) < files {
		t.Fatal(names, err)
	}

	cached := 0
	for _, name := range names[:files] {
		cached += cachedBytes(t, name)
	}

	if cached > 2*fileBytes {
		t.Errorf("%d bytes of %d are in the page cache", cached, files*fileBytes)
	}
}

// dropsPages reports whether a temporary file can leave the page cache. It asks the kernel itself, so that a fault in
// package pagecache cannot skip a test.
func dropsPages(t *testing.T) bool {
	f, err := os.CreateTemp(t.TempDir(), "")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	_, err = f.Write(make([]byte, 256<<10))
	if err := errors.Join(err, f.Sync(), unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)); err != nil {
		t.Fatal(err)
	}
	return cachedBytes(t, f.Name()) == 0
}

// cachedBytes returns how much of a file is in the page cache.
func cachedBytes(t *testing.T, name string) (n int) {
	f, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()

	info, err := f.Stat()
	if err != nil {
		t.Fatal(err)
	}

	mapped, err := unix.Mmap(int(f.Fd()), 0, int(info.Size()), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Munmap(mapped)

	pages := make([]byte, len(mapped)/os.Getpagesize()+1)
	if _, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&mapped[0])), uintptr(len(mapped)),
		uintptr(unsafe.Pointer(&pages[0]))); errno != 0 {
		t.Fatal(errno)
	}

	for _, page := range pages {
		n += int(page&1) * os.Getpagesize()
	}
	return n
}
