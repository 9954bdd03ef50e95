// Package suite decides which tests run, and how large they are. Each suite contains the one before it:
//
//	quick    go test ./...   the main path of each feature
//	check    make check      also the slower tests that a merge needs
//	full     make full       also every kind of fault, with real processes
//	nightly  make nightly    also the repetitions and the large sizes
//
// The environment variable WAXWING_SUITE chooses one; the default is quick, or check with a flag such as -run.
// With `go test -short`, every suite leaves out the tests that start a node.
//
// This package is not part of the stable API, and may change in any release.
package suite

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// Suite is a set of tests. A greater one contains the smaller ones.
type Suite int

// The suites, as the comment of the package describes them.
const (
	Quick Suite = iota
	Check
	Full
	Nightly
)

var names = []string{"quick", "check", "full", "nightly"}

// String returns the value of WAXWING_SUITE that chooses s.
func (s Suite) String() string { return names[s] }

// Current returns the suite of this run. It panics if the environment asks for one that does not exist, because the
// run would otherwise pass without the tests that were asked for.
func Current() Suite {
	if os.Getenv("WAXWING_LANE") != "" {
		panic("WAXWING_LANE has no effect; set WAXWING_SUITE to one of: " + strings.Join(names, ", "))
	}

	name := cmp.Or(os.Getenv("WAXWING_SUITE"), defaultSuite().String())
	i := slices.Index(names, name)
	if i < 0 {
		panic(fmt.Sprintf("WAXWING_SUITE is %q; set it to one of: %s", name, strings.Join(names, ", ")))
	}
	return Suite(i)
}

// defaultSuite is Check if a flag asks for particular tests, such as -run or -update. Those must not pass unseen only
// because they take a second.
func defaultSuite() Suite {
	s := Quick
	flag.Visit(func(f *flag.Flag) {
		if f.Name == "test.run" || f.Name == "test.fuzz" || !strings.HasPrefix(f.Name, "test.") {
			s = Check
		}
	})
	return s
}

// StartsNode skips t under `go test -short`. The harnesses call it, so a test must do so only if it opens a replica
// itself, or if it goes on after a synctest bubble: a skip ends only the bubble.
func StartsNode(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("-short starts no node")
	}
}

// StartsProcess is StartsNode for a node in another process. Under the race detector, such a test needs the suite
// full: real time passes in it, and the detector slows each of its processes several times.
func StartsProcess(t testing.TB) {
	t.Helper()
	StartsNode(t)
	if RaceDetector() {
		Need(t, Full, "processes under the race detector")
	}
}

// Need skips t unless this run contains the suite s. The message names the labels of the scenarios that the test
// covers, such as T-07, or another reason.
func Need(t testing.TB, s Suite, rows ...string) {
	t.Helper()
	if Current() < s {
		t.Skip(strings.Join(append(rows, "WAXWING_SUITE="+s.String()+" runs this test"), ": "))
	}
}

// Pick returns the size that a test has in this run. The suite check has the sizes of quick.
func Pick[T any](quick, full, nightly T) T {
	switch Current() {
	case Nightly:
		return nightly
	case Full:
		return full
	}
	return quick
}

// Third shortens a long table. The suite full has only the rows whose number i is divisible by three, and nightly has
// all. If i is the sum of the numbers of a failpoint and an action, full still has every failpoint and every action.
func Third(t testing.TB, i int, rows string) {
	t.Helper()
	if i%3 == 0 {
		Need(t, Full, rows)
	} else {
		Need(t, Nightly, rows)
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
