package pagecache_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/internal/pagecache"
	"github.com/waxwing-mq/waxwing/test/harness/diskreads"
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

func TestLoadReadsTheDisk(t *testing.T) {
	diskreads.Need(t)

	f := coldFile(t)
	var steps []int
	read := diskreads.During(t, func() {
		for bytes, err := range pagecache.Load(f.Name()) {
			must(t, err)
			steps = append(steps, bytes)
		}
	})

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
