// Package lane decides which tests run: 1 on every commit, 2 in `make full`, 3
// nightly. The environment variable WAXWING_LANE chooses; the default is 1.
package lane

import (
	"math/rand/v2"
	"os"
	"runtime/debug"
	"slices"
	"strconv"
	"testing"
)

// Current is the lane of this run.
func Current() int {
	n, err := strconv.Atoi(os.Getenv("WAXWING_LANE"))
	if err != nil || n < 1 {
		return 1
	}
	return n
}

// Need skips t unless this run's lane is at least n. rows are the IDs in docs/internals/tests.md that the test covers;
// the skip message names them.
func Need(t testing.TB, n int, rows string) {
	t.Helper()
	if Current() < n {
		t.Skipf("%s: lane %d test, this is lane %d (WAXWING_LANE=%d runs it)", rows, n, Current(), n)
	}
}

// Seed returns a seed for the random choices of a test, and logs it. It is random unless WAXWING_TEST_SEED names one.
func Seed(t testing.TB) uint64 {
	t.Helper()
	seed := rand.Uint64()
	if text := os.Getenv("WAXWING_TEST_SEED"); text != "" {
		var err error
		if seed, err = strconv.ParseUint(text, 10, 64); err != nil {
			t.Fatalf("WAXWING_TEST_SEED: %v", err)
		}
	}
	t.Logf("WAXWING_TEST_SEED=%d", seed)
	return seed
}

// RaceDetector reports whether this program was built with the race detector, which costs time and memory, and makes
// sync.Pool forget at random.
func RaceDetector() bool {
	info, _ := debug.ReadBuildInfo()
	return info != nil && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}

// Slow moves t from lane 1 to lane 2 because it takes seconds. A package keeps a test of its main path in lane 1.
func Slow(t testing.TB) {
	t.Helper()
	Need(t, 2, "slow")
}

// Pick returns the first value in lane 1, the second in lane 2 and the third from lane 3 on.
func Pick[T any](one, two, three T) T {
	switch Current() {
	case 1:
		return one
	case 2:
		return two
	}
	return three
}

// Third shortens long tables in lane 2: there it skips t unless the row number i is divisible by three. If i is the sum
// of the numbers of a failpoint and an action, every failpoint and every action still runs. Lane 3 runs every row.
func Third(t testing.TB, i int, rows string) {
	t.Helper()
	switch {
	case Current() < 2:
		Need(t, 2, rows)
	case i%3 != 0:
		Need(t, 3, rows)
	}
}
