package e2e

import (
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/storage/plan"
	"github.com/waxwing-mq/waxwing/test/harness/powercut"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// cutPoint is a failpoint at which the power is cut, before and after one of its first hits.
type cutPoint struct {
	name string
	hits int
}

// cutPoints are the persistent steps of a node with data; firstStartPoints are those of a first start. Every one must
// be reached: otherwise it has moved or lost its test.
var (
	cutPoints = []cutPoint{
		// with hits in the replay of the start
		{"raft.append", 60}, {"raft.set", 2}, {"fsm.apply", 200},
		{"segment.rotate", 4}, {"segment.turn", 4}, {"segment.open", 4}, {"storage.write", 3}, {"storage.empty", 1},
		{"seal.checkpoint", 3}, {"seal.close", 3}, {"seal.room", 3}, {"seal.table", 3}, {"seal.sync", 3},
		{"seal.verify", 3}, {"seal.summary", 3}, {"file.sync", 3}, {"seal.rename", 3}, {"seal.syncdir", 3},
		{"segment.unseal", 3}, {"segment.delete", 3}, {"seal.rename", 8}, {"seal.syncdir", 8},
		{"manifest.write", 8}, {"manifest.rename", 8}, {"manifest.syncdir", 8},
		{"raft.compact", 2},
	}
	firstStartPoints = []cutPoint{{"node.write", 1}, {"node.rename", 1}, {"node.syncdir", 1}, {"part.write", 4},
		{"raft.set", 3}, {"raft.append", 1}, {"segment.open", 1}, {"segment.open", 2}, {"fsm.apply", 1},
		{"segment.rotate", 1}, {"seal.rename", 1}, {"manifest.rename", 1}}
)

// cutTimeMax limits the time of all cuts in a test.
const cutTimeMax = time.Hour

// programUnderCut starts a broker.
var programUnderCut = launch.Options{Env: []string{cmdtest.AsProgram + "=1"}}

// encrypting is programUnderCut with encryption at rest. rotate puts a new key first.
func encrypting(t *testing.T) (start launch.Options, rotate func()) {
	name, keys := filepath.Join(t.TempDir(), "keys"), ""
	rotate = func() {
		keys = newDataKey() + "\n" + keys
		if err := os.WriteFile(name, []byte(keys), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	rotate()
	return launch.Options{Env: append(slices.Clone(programUnderCut.Env), "WAXWING_ENCRYPTION_KEY_FILE="+name)}, rotate
}

// newHarness prepares power cuts for one broker, or skips the test.
func newHarness(t *testing.T, start launch.Options, under ...string) (*powercut.Harness, *rand.Rand) {
	t.Helper()
	suite.StartsProcess(t)
	if err := powercut.Missing(t.TempDir()); err != nil {
		t.Skip(err)
	}

	seed := suite.Seed(t)
	h, err := powercut.Open(powercut.Options{
		Dir: t.TempDir(), Start: start, Seed: seed, Under: under, Keep: t.ArtifactDir(),
		BodyMax: suite.Pick(1<<10, 1<<10, 24<<10), // nightly, the raft log goes through several files of 64 MiB
		CutsMax: suite.Pick(5, 5, 10),             // each cut reads all records of its disk again
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := h.Close(); err != nil {
			t.Error(err)
		}
	})
	return h, rand.New(rand.NewPCG(seed, 1))
}

// atPoints returns cuts before and after a random hit of each failpoint. The full suite draws one of the two.
func atPoints(random *rand.Rand, points []cutPoint, firstStart bool) []powercut.Moment {
	var moments []powercut.Moment
	for _, p := range points {
		actions := []failpoint.Action{failpoint.StopBefore, failpoint.StopAfter}
		if suite.Current() < suite.Nightly {
			actions = actions[random.IntN(2):][:1]
		}

		for _, action := range actions {
			m := powercut.Moment{Point: p.name, Action: action, Hit: 1 + random.IntN(p.hits), FirstStart: firstStart}
			if p.name == "raft.compact" { // the load alone takes long to outgrow the log's window
				m.Entries = plan.LogWindow
			}
			moments = append(moments, m)
		}
	}

	return moments
}

// cutAt cuts the power at each moment and reports the result.
func cutAt(t *testing.T, h *powercut.Harness, moments []powercut.Moment, afterEach ...func()) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), cutTimeMax)
	defer cancel()

	var took time.Duration
	for i, m := range moments {
		cut, err := h.Cut(ctx, m)
		t.Logf("%d: %v", i+1, cut)
		if err != nil {
			t.Fatal(err)
		}
		if m.Point != "" && !cut.Reached {
			t.Errorf("%v was never reached", m)
		}

		took += cut.Took
		for _, f := range afterEach {
			f()
		}
	}

	t.Logf("%d cuts, %v each", len(moments), (took / time.Duration(len(moments))).Round(time.Millisecond))
}

// TestPowerCutLosesNothing cuts the power of a node with records, at random moments and at each failpoint (C-04).
//
// Catalogue: C-02.
func TestPowerCutLosesNothing(t *testing.T) {
	suite.Need(t, suite.Full, "C-02, C-04")
	cuts := suite.Pick(0, 1+len(cutPoints), 300)
	h, random := newHarness(t, programUnderCut)
	var moments []powercut.Moment
	for len(moments) < cuts {
		moments = append(moments, powercut.Moment{})
		moments = append(moments, atPoints(random, cutPoints, false)...)
	}
	cutAt(t, h, moments[:cuts])
}

// TestPowerCutEncrypted gives the node a new key after each cut, so that the next also hits the rewriting of its data.
func TestPowerCutEncrypted(t *testing.T) {
	suite.Need(t, suite.Full, "C-02, C-04")
	start, rotate := encrypting(t)
	h, random := newHarness(t, start)
	moments := atPoints(random, append([]cutPoint{{"meta.rename", 2}}, cutPoints...), false)
	random.Shuffle(len(moments), func(i, j int) { moments[i], moments[j] = moments[j], moments[i] })
	cutAt(t, h, moments[:suite.Pick(0, 3, len(moments))], rotate)
}

// TestFirstStartSurvivesAPowerCut cuts the power during the first start of a node.
//
// Catalogue: C-04.
func TestFirstStartSurvivesAPowerCut(t *testing.T) {
	suite.Need(t, suite.Full, "C-04")
	h, random := newHarness(t, programUnderCut)
	var moments []powercut.Moment
	for range suite.Pick(0, 1, 5) {
		moments = append(moments, atPoints(random, firstStartPoints, true)...)
	}
	cutAt(t, h, moments)
}

// newCluster prepares power cuts for three nodes, or skips the test.
func newCluster(t *testing.T, delay time.Duration, under ...string) *powercut.Cluster {
	t.Helper()
	suite.StartsProcess(t)
	if err := powercut.Missing(t.TempDir()); err != nil {
		t.Skip(err)
	}

	seed := suite.Seed(t)
	c, err := powercut.OpenCluster(t.Context(), powercut.Options{Dir: t.TempDir(), Start: programUnderCut, Seed: seed,
		Under: under, Keep: t.ArtifactDir(), Delay: delay})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return c
}

// TestPowerCutOfThreeLosesNothing repeatedly cuts the power of three nodes within 50 ms. Afterwards every record that a
// majority acknowledged is on each node, and the nodes continue.
//
// Catalogue: C-03.
func TestPowerCutOfThreeLosesNothing(t *testing.T) {
	suite.Need(t, suite.Full, "C-03")
	for _, delay := range []time.Duration{0, 10 * time.Millisecond} {
		t.Run(delay.String(), func(t *testing.T) {
			c := newCluster(t, delay)
			for i := range suite.Pick(0, 2, 50) {
				cut, err := c.Cut(t.Context())
				t.Logf("%d: %v", i+1, cut)
				if err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}

// noFsync runs a broker whose fsync does nothing, or skips the test.
func noFsync(t *testing.T, row string) []string {
	t.Helper()
	strace := needStrace(t, row)
	const calls = "fsync,fdatasync"
	// With -D the broker stays our child, so that we can wait for its end.
	return []string{strace, "-D", "-f", "-qq", "-o", "/dev/null", "--seccomp-bpf", "-e", "trace=" + calls, "-e",
		"inject=" + calls + ":retval=0"}
}

// lostSomething checks that a power cut lost records or the whole node.
func lostSomething(t *testing.T, cut *powercut.Cut, err error) {
	t.Helper()
	var loss *powercut.LossError
	if lost := errors.As(err, &loss) && loss.Lost > 0; !lost && !errors.Is(err, powercut.ErrNoStart) {
		t.Fatalf("%v: a broker without fsync lost nothing: %v", cut, err)
	}
	t.Logf("%v: %v", cut, err)
}

// TestPowerCutOfThreeWithoutFsyncLosesRecords shows that the test notices records that were on no disk.
//
// Catalogue: C-03.
func TestPowerCutOfThreeWithoutFsyncLosesRecords(t *testing.T) {
	suite.Need(t, suite.Full, "C-03")
	c := newCluster(t, 0, noFsync(t, "C-03")...)
	cut, err := c.Cut(t.Context())
	lostSomething(t, cut, err)
}

// TestPowerCutWithoutFsyncLosesRecords shows that the test notices missing records: without a working fsync,
// acknowledged records must be lost.
//
// Catalogue: C-02.
func TestPowerCutWithoutFsyncLosesRecords(t *testing.T) {
	suite.Need(t, suite.Full, "C-02")
	h, _ := newHarness(t, programUnderCut, noFsync(t, "C-02")...)
	cut, err := h.Cut(t.Context(), powercut.Moment{Point: "raft.append", Action: failpoint.StopBefore, Hit: 20})
	lostSomething(t, cut, err)
}
