package pagecache_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/waxwing-mq/waxwing/internal/pagecache"
)

const fileBytes = 5<<20 + 1

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// coldFile returns a file that is only on the disk.
func coldFile(t *testing.T) *os.File {
	f, err := os.Create(filepath.Join(t.TempDir(), "file"))
	must(t, err)
	t.Cleanup(func() { f.Close() })

	_, err = f.Write(make([]byte, fileBytes))
	must(t, err, f.Sync(), pagecache.Forget(f))
	return f
}

// bytesFromDisk returns how much this process has read from disks.
func bytesFromDisk(t *testing.T) int64 {
	var usage unix.Rusage
	must(t, unix.Getrusage(unix.RUSAGE_SELF, &usage))
	return usage.Inblock * 512
}

func TestLoadReadsTheDisk(t *testing.T) {
	control := coldFile(t)
	before := bytesFromDisk(t)
	_, err := os.ReadFile(control.Name())
	must(t, err)
	if bytesFromDisk(t)-before < fileBytes {
		t.Skip("the kernel counts no reads of a disk for the temporary folder")
	}

	f := coldFile(t)
	before = bytesFromDisk(t)
	var steps []int
	for bytes, err := range pagecache.Load(f.Name()) {
		must(t, err)
		steps = append(steps, bytes)
	}

	read := bytesFromDisk(t) - before
	if read < fileBytes || !slices.Equal(steps, []int{2 << 20, 2 << 20, 1<<20 + 1}) {
		t.Errorf("%d of %d bytes came from the disk, in the steps %v", read, fileBytes, steps)
	}
}

// Touching a mapped page beyond the end of its file would end the process.
func TestLoadSurvivesTruncation(t *testing.T) {
	f := coldFile(t)
	for _, err := range pagecache.Load(f.Name()) {
		must(t, err, f.Truncate(0))
	}
}

func TestLoadReportsAMissingFile(t *testing.T) {
	var last error
	for _, err := range pagecache.Load(filepath.Join(t.TempDir(), "missing")) {
		last = err
	}

	if !errors.Is(last, os.ErrNotExist) {
		t.Errorf("got %v", last)
	}
}
