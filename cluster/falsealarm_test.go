package cluster_test

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/segmentstate"
	"github.com/waxwing-mq/waxwing/storage/plan"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestHealthyClusterRaisesNoAlarm: an operator who sees errors at every restart learns to ignore them.
func TestHealthyClusterRaisesNoAlarm(t *testing.T) {
	suite.Need(t, suite.Full)
	catchUp := func(rounds int, pause time.Duration) func(*testing.T, *testCluster) {
		return func(t *testing.T, f *testCluster) {
			leader, p := f.startWithRecords()
			down := string(f.follower(leader).id)
			f.kill(down)
			for i := range rounds {
				leader.fill(t, p, 20+i*5, 25+i*5)
				leader.pad(t, cluster.LogWindow/4)
				if err := leader.Replica.Rotate(t.Context()); err != nil {
					t.Fatal(err)
				}
				time.Sleep(pause)
			}

			f.start(down)
			f.same()
			if h, _ := f.nodes[down].Log.Head(); h.Installed != (time.Duration(rounds)*pause > time.Minute) {
				t.Errorf("the node has not caught up as this case intends: %+v", h)
			}
		}
	}

	for name, run := range map[string]func(*testing.T, *testCluster){
		"catch-up from the log":  catchUp(4, time.Second),
		"catch-up from segments": catchUp(10, 20*time.Second),
		"failover": func(_ *testing.T, f *testCluster) {
			leader, _ := f.startWithRecords()
			f.kill(string(leader.id))
			time.Sleep(time.Minute)
			f.start(string(leader.id))
		},
		"restart of all nodes": func(_ *testing.T, f *testCluster) {
			f.startWithRecords()
			f.stopAll()
			time.Sleep(time.Hour)
			f.start("n1") // alone, like an isolated member
			time.Sleep(time.Minute)
			f.start("n2")
			f.start("n3")
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var out logBuffer
				f := newTestCluster(t, "n1", "n2", "n3")
				f.log = logtest.Logger(t, &out)
				run(t, f)
				f.ready(f.ids...)
				time.Sleep(2 * time.Minute)
				f.stopAll()
				if out.lines("cluster join") > 0 {
					t.Errorf("a member is told to join:\n%s", out.String())
				}
			})
		})
	}
}

// TestWrongClockIsReported: a clock that stays wrong is no false alarm.
func TestWrongClockIsReported(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		var out logBuffer
		f := newTestCluster(t, "n1", "n2", "n3")
		f.log, f.wall = slog.New(slog.NewTextHandler(&out, nil)), map[string]*skewedClock{"n2": skewedBy(time.Minute)}
		f.startWithRecords()
		time.Sleep(3 * time.Minute)
		if n := out.lines("is not near log time"); n != 1 {
			t.Errorf("%d warnings, want 1:\n%s", n, out.String())
		}
	})
}

// TestFetchedMergeIsNoRepair: a node that has missed many merges fetches their output. Nothing was damaged.
func TestFetchedMergeIsNoRepair(t *testing.T) {
	suite.Need(t, suite.Full)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		leader, p := f.startWithRecords()
		if err := leader.Replica.Rotate(t.Context()); err != nil {
			t.Fatal(err)
		}

		f.settle()
		late := f.follower(leader)
		resume := late.Log.PauseCompaction()
		for range plan.MergesKept + 1 {
			layout := leader.Replica.View().Layout()
			m := &segmentstate.Merge{Inputs: layout.Segments[:1], Checkpoint: true,
				Output: plan.ID{First: 1, Last: 1, Generation: layout.Generation + 1}}
			if _, _, err := leader.Replica.ProposeAndWait(t.Context(), state.Encode(m)); err != nil {
				t.Fatal(err)
			}
			f.settle()
		}

		resume()
		eventually(t, "the node has the output", func() bool { return hasLayout(late.Replica.View(), late.Log) })
		late.holds(t, p, 20)
	})
}
