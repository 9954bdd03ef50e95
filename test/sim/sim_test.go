package sim_test

import (
	"flag"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/sim"
)

var (
	seedFlag  = flag.Uint64("sim.seed", 0, "play only the schedule of this seed; 0 = many")
	stepsFlag = flag.Int("sim.steps", 800, "steps of a schedule")
)

// TestSim plays schedules of crashes in the life of segments against a model. A failure names its seed;
// `go test ./test/sim -run TestSim$ -sim.seed=N` plays it again, step by step.
func TestSim(t *testing.T) {
	if *seedFlag != 0 {
		play(t, *seedFlag)
		return
	}

	sum := sim.Stats{}
	n := uint64(suite.Pick(8, 30, 5_000))
	for seed := uint64(1); seed <= n && !t.Failed(); seed++ {
		for what, n := range play(t, seed) {
			sum[what] += n
		}
	}

	t.Logf("%d schedules: %+v", n, sum)
	for _, what := range []string{"seals", "merges", "merges of several", "sorted heads", "deletes", "lost heads",
		"lost manifests", "restores", "repeats", "installs", "fetched outputs"} {
		if n := sum[what]; n < suite.Pick(2, 15, 20) && !t.Failed() {
			t.Errorf("%d %s: the schedules prove too little", n, what)
		}
	}
}

// play plays one schedule.
func play(t *testing.T, seed uint64) sim.Stats {
	t.Helper()
	stats, trace, err := sim.Run(seed, *stepsFlag)
	if err == nil {
		return stats
	}

	name := filepath.Join(t.ArtifactDir(), "trace.txt")
	if werr := os.WriteFile(name, []byte(strings.Join(trace, "\n")+"\n"), 0o600); werr != nil {
		t.Error(werr)
	}

	t.Errorf("seed %d: %v\nthe last of %d steps (all of them in %s):\n%s\n"+
		"again: go test ./test/sim -run 'TestSim$' -sim.seed=%d -sim.steps=%d",
		seed, err, len(trace), name, strings.Join(trace[max(0, len(trace)-25):], "\n"), seed, *stepsFlag)
	return stats
}

// TestSimRepeats: a seed plays the same schedule every time.
func TestSimRepeats(t *testing.T) {
	suite.Need(t, suite.Full)
	for seed := range uint64(5) {
		a, first, err := sim.Run(seed, 400)
		b, second, again := sim.Run(seed, 400)
		if !maps.Equal(a, b) || err != nil || again != nil || !slices.Equal(first, second) {
			t.Errorf("seed %d plays differently: %+v, %v, then %+v, %v", seed, a, err, b, again)
		}
	}
}
