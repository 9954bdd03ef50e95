package wallclock

import (
	"os"
	"path/filepath"
	"runtime"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
	"unsafe"
)

// Clock is the wall clock of one imagined machine.
type Clock struct {
	t       testing.TB
	file    string
	seconds *atomic.Int64 // the content of file: how far the clock is ahead
}

// New returns a clock that is right. It can be used until the test ends.
func New(t testing.TB) *Clock {
	t.Helper()
	if runtime.GOARCH != "amd64" {
		t.Skip("the wall clock of a process can only be set on amd64")
	}

	// The program may run as another user, who cannot enter the test's own folder.
	file, err := os.CreateTemp("/tmp", "wallclock")
	must(t, err)
	defer file.Close()
	t.Cleanup(func() { must(t, os.Remove(file.Name())) })

	must(t, file.Chmod(0o644))
	must(t, file.Truncate(pageBytes))

	page, err := syscall.Mmap(int(file.Fd()), 0, pageBytes, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_SHARED)
	must(t, err)
	t.Cleanup(func() { must(t, syscall.Munmap(page)) })

	return &Clock{t: t, file: file.Name(), seconds: (*atomic.Int64)(unsafe.Pointer(&page[0]))}
}

// Set puts the clock ahead of the real time by whole seconds, or behind it if ahead is negative. Running programs see
// the change at once.
func (c *Clock) Set(ahead time.Duration) { c.seconds.Store(int64(ahead / time.Second)) }

// Now returns the time that the clock shows.
func (c *Clock) Now() time.Time {
	return time.Now().Add(time.Duration(c.seconds.Load()) * time.Second).Round(0)
}

// Program returns the path of a copy of a Go program that reads this clock. The copy has the same name, and is alone in
// its folder.
func (c *Clock) Program(binary string) string {
	c.t.Helper()
	program, err := os.ReadFile(binary)
	must(c.t, err)

	program, err = patch(program, c.file)
	if err != nil {
		c.t.Fatalf("give %s a wall clock: %v", binary, err)
	}

	// A child that another test starts now would inherit the open file, and Linux runs no file that is open for writing.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()

	name := filepath.Join(c.t.TempDir(), filepath.Base(binary))
	must(c.t, os.WriteFile(name, program, 0o755))
	return name
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
