package processtest

import (
	"syscall"
	"testing"
)

// LimitFiles lets the test's own process open only so many more files, until restore is called. The test must not be
// parallel.
func LimitFiles(t testing.TB, spare int) (restore func()) {
	t.Helper()
	var before syscall.Rlimit
	must(t, syscall.Getrlimit(syscall.RLIMIT_NOFILE, &before))
	limit := syscall.Rlimit{Max: before.Max}
	for ; spare > 0; limit.Cur++ {
		if syscall.Fstat(int(limit.Cur), new(syscall.Stat_t)) != nil {
			spare--
		}
	}

	must(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit))
	restore = func() { must(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &before)) }
	t.Cleanup(restore)
	return restore
}
