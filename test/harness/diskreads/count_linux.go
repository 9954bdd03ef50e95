package diskreads

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// Need skips the test if the kernel counts no reads for the temporary folder, as on tmpfs. It tries a file of its own,
// so that a fault of the tested code cannot cause the skip.
func Need(t testing.TB) {
	t.Helper()
	f, err := os.Create(filepath.Join(t.TempDir(), "control"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()

	content := make([]byte, 1<<20)
	_, err = f.Write(content)
	err = errors.Join(err, f.Sync(), unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED))
	if err != nil {
		t.Fatal(err)
	}

	read := During(t, func() { _, err = f.ReadAt(content, 0) })
	if err != nil {
		t.Fatal(err)
	}
	if read < int64(len(content)) {
		t.Skip("the kernel counts no reads of a disk for the temporary folder")
	}
}

// During returns how many bytes the whole process reads from disks during a call.
func During(t testing.TB, call func()) int64 {
	before := total(t)
	call()
	return total(t) - before
}

func total(t testing.TB) int64 {
	const blockBytes = 512

	var usage unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_SELF, &usage); err != nil {
		t.Fatal(err)
	}
	return int64(usage.Inblock) * blockBytes
}
