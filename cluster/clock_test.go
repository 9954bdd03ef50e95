package cluster_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/clustertest"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

var acceptClock = &protocol.MemberChange{Action: protocol.ActionClock}

const year = 365 * 24 * time.Hour

// skewedClock is a wall clock that may be wrong. Use it in a synctest bubble.
type skewedClock struct{ by atomic.Int64 } // nanoseconds ahead

func skewedBy(by time.Duration) *skewedClock {
	w := &skewedClock{}
	w.by.Store(int64(by))
	return w
}

func (c *skewedClock) now() time.Time { return time.Now().Add(c.ahead()) }

func (c *skewedClock) ahead() time.Duration {
	if c == nil {
		return 0
	}
	return time.Duration(c.by.Load())
}

// near says whether log time is near the bubble's time.
func near(t *testing.T, what string, g *cluster.Replica, within time.Duration) {
	t.Helper()
	if off := time.Until(time.UnixMilli(g.LogTimeMs())); off.Abs() > within {
		t.Errorf("%s: log time is %v ahead", what, off)
	}
}

// TestClockOfOneNode: the clock of one of three nodes is wrong from the beginning, and it leads. Log time stays right,
// and no record of a topic with an age limit is deleted.
func TestClockOfOneNode(t *testing.T) {
	suite.Need(t, suite.Full)
	logtest.Expect(t, "is not near log time")
	for name, by := range map[string]time.Duration{"years ahead": 5 * year, "40 s ahead": 40 * time.Second,
		"years behind": -5 * year} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newTestCluster(t, "n1", "n2", "n3")
				f.wall = map[string]*skewedClock{"n1": skewedBy(by)}
				f.startAll()
				f.ready(f.ids...)
				f.lead("n1")
				leader := f.nodes["n1"]
				p := createLimited(t, leader.Replica, "day",
					protocol.TopicSpec{MaxAge: 24 * time.Hour})
				leader.fill(t, p, 0, 5)
				time.Sleep(time.Minute)
				for _, id := range f.ids {
					near(t, id, f.nodes[id].Replica, 100*time.Millisecond)
				}

				if low := lowOf(leader.Replica, p); low != 0 {
					t.Errorf("records below %d are gone", low)
				}

				for _, m := range f.nodes["n2"].Replica.Members(t.Context()).Members {
					if off := time.Duration(
						m.AheadMs)*time.Millisecond - f.wall[m.ID].ahead(); off.Abs() > 100*time.Millisecond {
						t.Errorf("status: the clock of %s is %d ms ahead", m.ID, m.AheadMs)
					}
				}
			})
		})
	}
}

// TestClocksAfterAStop: after all nodes were stopped for a month, log time waits for an admin; after a weekend it does
// not. Existing records do not age by the step, and new records get the wall-clock time.
func TestClocksAfterAStop(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		f := newTestCluster(t, "n1", "n2", "n3")
		f.startAll()
		leader := f.ready(f.ids...)
		p := createLimited(t, leader.Replica, "brief", protocol.TopicSpec{MaxAge: 10 * time.Minute})
		leader.fill(t, p, 0, 5)
		f.settle()
		f.stopAll()
		time.Sleep(60 * time.Hour)
		f.startAll()
		leader = f.ready(f.ids...)
		time.Sleep(time.Minute)
		near(t, "after a weekend", leader.Replica, time.Second)
		f.stopAll()
		time.Sleep(30 * 24 * time.Hour)
		f.startAll()
		leader = f.ready(f.ids...)
		time.Sleep(time.Minute)
		near(t, "after a month", leader.Replica, 31*24*time.Hour)
		if off := time.Since(time.UnixMilli(leader.Replica.LogTimeMs())); off < 29*24*time.Hour {
			t.Errorf("log time went on by itself: it is %v behind", off)
		}

		other := f.nodes["n1"]
		if other == leader {
			other = f.nodes["n2"]
		}
		if _, err := other.Replica.ChangeMembers(t.Context(), propose.AuthVersion{}, acceptClock); err != nil {
			t.Fatal(err)
		}

		near(t, "accepted", leader.Replica, time.Second)
		if _, err := other.Replica.ChangeMembers(t.Context(), propose.AuthVersion{}, acceptClock); err == nil {
			t.Error("accepted twice")
		}

		time.Sleep(6 * time.Minute)
		if low := lowOf(leader.Replica, p); low != 0 {
			t.Errorf("records below %d are gone after less than 10 minutes of running", low)
		}

		time.Sleep(3 * time.Minute)
		if low := lowOf(leader.Replica, p); low != 5 {
			t.Errorf("records from %d on are still there", low)
		}
	})
}

// TestClockOfALoneNode: a single node runs on elapsed time whatever happens to its clock, and a start with a clock that
// is years ahead deletes nothing.
func TestClockOfALoneNode(t *testing.T) {
	suite.StartsNode(t)
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		dir, wall := t.TempDir(), &skewedClock{}
		start := func() *clustertest.Node {
			fail := func(err error) { t.Errorf("fail-stop: %v", err) }
			n, err := clustertest.OpenOptions(t.Context(),
				storage.Options{GuardBytes: storage.GuardMin(storage.SegmentBytesDefault), OnFatal: fail},
				cluster.Options{Dir: dir, OnFatal: fail, WallClock: wall.now})
			if err != nil {
				t.Fatal(err)
			}
			return n
		}

		stop := func(n *clustertest.Node) {
			if err := n.Stop(); err != nil {
				t.Fatal(err)
			}
		}

		n := start()
		p := createLimited(t, n.Replica, "day", protocol.TopicSpec{MaxAge: 24 * time.Hour})
		fillTopic(t, n, p, 0, 5)
		wall.by.Store(int64(5 * year))
		time.Sleep(10 * time.Minute)
		near(t, "set ahead while it runs", n.Replica, time.Second)
		stop(n)
		n = start()
		near(t, "started ahead", n.Replica, 11*time.Minute) // nobody counted since the last entry
		wall.by.Store(int64(-5 * year))
		stop(n)
		n = start()
		near(t, "started behind", n.Replica, 11*time.Minute)
		wall.by.Store(0)
		stop(n)
		time.Sleep(48 * time.Hour)
		n = start()
		near(t, "stopped for two days", n.Replica, time.Second)
		time.Sleep(time.Minute)
		if low := lowOf(n.Replica, p); low != 0 {
			t.Errorf("records below %d are gone", low)
		}

		wall.by.Store(int64(40 * time.Second)) // within what a start takes
		stop(n)
		n = start()
		wall.by.Store(0)
		time.Sleep(10 * time.Minute)
		near(t, "set back to the right time", n.Replica, time.Second)
		stop(n)
	})
}

// lead makes a node lead.
func (c *testCluster) lead(id string) {
	c.t.Helper()
	if err := c.nodes[id].change(c.t, protocol.MemberChange{Action: protocol.ActionTransfer, Node: id}); err != nil {
		c.t.Fatal(err)
	}
	c.settle()
}
