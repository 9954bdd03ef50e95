package cluster_test

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/test/lane"
)

// falseAlarms are what a healthy cluster must not log: errors, and advice that does not apply.
var falseAlarms = []string{"level=ERROR", "damaged", "repaired", "is not near log time", "cluster join"}

// TestHealthyClusterRaisesNoAlarm: an operator who sees errors at every restart learns to ignore them.
func TestHealthyClusterRaisesNoAlarm(t *testing.T) {
	lane.Slow(t)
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
				f.log = slog.New(slog.NewTextHandler(&out, nil))
				run(t, f)
				f.ready(f.ids...)
				time.Sleep(2 * time.Minute)
				f.stopAll()
				for _, alarm := range falseAlarms {
					for line := range strings.Lines(out.String()) {
						if strings.Contains(line, alarm) && !strings.Contains(line, "the test killed it") {
							t.Errorf("false alarm: %s", line)
							break
						}
					}
				}
			})
		})
	}
}

// TestWrongClockIsReported: a clock that stays wrong is no false alarm.
func TestWrongClockIsReported(t *testing.T) {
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
