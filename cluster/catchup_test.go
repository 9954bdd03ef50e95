package cluster_test

import (
	"net"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// slowLink carries 400 KB a second.
type slowLink struct{ net.Conn }

func (l slowLink) Read(b []byte) (int, error) {
	n, err := l.Conn.Read(b)
	time.Sleep(time.Duration(n) * time.Second / 400_000)
	return n, err
}

// load publishes 256 KiB in 2 s, and rotates the segment, which has more entries than the log's window.
func (s *replicaSet) load(t *testing.T, p topic.PartitionID, next int) int {
	t.Helper()
	n := s.leader()
	n.big(t, p, next, next+4)
	n.pad(t, cluster.LogWindow)
	if err := n.Replica.Rotate(t.Context()); err != nil {
		t.Fatal(err)
	}
	time.Sleep(2 * time.Second)
	return next + 4
}

// TestInstallMovingTarget: nodes that are too far behind the log catch up while new segments come faster than raft
// offers them. The amount to fetch keeps shrinking.
func TestInstallMovingTarget(t *testing.T) {
	suite.Need(t, suite.Full)
	five := []raft.ServerID{"n1", "n2", "n3", "n4", "n5"}
	for name, test := range map[string]struct {
		ids       []raft.ServerID
		behind    int
		meanwhile func(c *replicaSet, to raft.ServerID)
	}{
		"one":      {three, 1, nil},
		"two":      {five, 2, nil},
		"restarts": {three, 1, func(c *replicaSet, to raft.ServerID) { c.stop(to); c.start(to) }},
		"leader changes": {three, 1, func(c *replicaSet, to raft.ServerID) {
			l := c.leader()
			o := other(c, l, c.nodes[to])
			_ = l.Replica.Raft().LeadershipTransferToServer(o.id, raft.ServerAddress(o.id)).Error()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			if name == "two" { // repeats "one" with more nodes
				suite.Need(t, suite.Nightly, "R-05")
			}
			inReplicaSet(t, test.ids, func(t *testing.T, c *replicaSet) {
				p := createTopic(t, c.leader().Replica, "orders")
				var behind []raft.ServerID
				for _, m := range c.followers()[:test.behind] {
					c.settle(m)
					c.cutOff(m.id)
					behind = append(behind, m.id)
				}

				next := 0
				for range 8 {
					next = c.load(t, p, next)
				}

				c.segments.setWrap(func(_ raft.ServerID, conn net.Conn) net.Conn { return slowLink{conn} })
				c.heal()
				left := map[raft.ServerID]uint64{}
				for step := 0; len(behind) > 0; step++ {
					if step > 30 {
						t.Fatalf("%v did not catch up within a minute of load", behind)
					}
					if step == 3 && test.meanwhile != nil {
						test.meanwhile(c, behind[0])
					}

					next = c.load(t, p, next)
					last := c.leader().Replica.Raft().LastIndex()
					for i, b := range slices.Backward(behind) {
						m := c.nodes[b]
						now := m.Replica.ToFetch()
						if before := left[m.id]; before > 0 && now > before && test.meanwhile == nil {
							t.Errorf("%s has %d bytes to fetch, had %d", m.id, now, before)
						}
						left[m.id] = now
						if m.Replica.Raft().AppliedIndex()+cluster.LogWindow > last {
							behind = append(behind[:i], behind[i+1:]...)
						}
					}
				}

				c.segments.setWrap(nil)
				c.seal(c.followers()...)
				c.same(c.allNodes()...)
			})
		})
	}
}

// TestInstallShortDisk: a leader whose disk is nearly full keeps no log for a node that fetches segments. One that is
// only short of space does.
func TestInstallShortDisk(t *testing.T) {
	suite.Need(t, suite.Full)
	logtest.Expect(t, "less free space than storage.guard_bytes")
	for name, guardPercent := range map[string]uint64{"enough": 0, "short": 73, "nearly full": 88} {
		nearlyFull := name == "nearly full"
		t.Run(name, func(t *testing.T) {
			inReplicaSet(t, three, func(t *testing.T, c *replicaSet) {
				p := createTopic(t, c.leader().Replica, "orders")
				to := c.followers()[0].id
				c.settle(c.nodes[to])
				if guardPercent > 0 {
					c.guard = c.leader().Log.Space().Free / 100 * guardPercent
				}

				for _, id := range c.ids {
					c.stop(id)
					c.start(id)
				}

				c.cutOff(to)
				next := 0
				for range 3 {
					next = c.load(t, p, next)
				}

				c.segments.setWrap(func(_ raft.ServerID, conn net.Conn) net.Conn { return slowLink{conn} })
				c.heal()
				for c.nodes[to].Replica.ToFetch() == 0 {
					time.Sleep(10 * time.Millisecond)
				}

				// An offer is kept only once the node has asked for a segment.
				for all := c.nodes[to].Replica.ToFetch(); c.nodes[to].Replica.ToFetch() == all; {
					time.Sleep(10 * time.Millisecond)
				}

				offered, _ := c.leader().Log.Head()
				for range 3 {
					next = c.load(t, p, next)
				}

				c.seal(c.followers()...)
				if first, _ := bounds(t, c.leader().Replica.Store()); (first > offered.Point.Index) != nearlyFull {
					t.Errorf("the log begins at entry %d, segments up to entry %d are on offer", first,
						offered.Point.Index)
				}

				c.segments.setWrap(nil)
				c.settle(c.nodes[to])
			})
		})
	}
}

// TestBehindFollowsLog: a node that was down for less than a minute catches up from the log, though its leader has
// sealed all of that.
func TestBehindFollowsLog(t *testing.T) {
	suite.Need(t, suite.Full)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		leader, p := f.startWithRecords()
		down := string(f.follower(leader).id)
		f.kill(down)
		for i := range 4 {
			leader.fill(t, p, 20+i*5, 25+i*5)
			leader.pad(t, cluster.LogWindow)
			if err := leader.Replica.Rotate(t.Context()); err != nil {
				t.Fatal(err)
			}
			time.Sleep(5 * time.Second)
		}

		f.start(down)
		f.same()
		if h, _ := f.nodes[down].Log.Head(); h.Installed {
			t.Errorf("it fetched segments: %+v", h)
		}
		f.nodes[down].holds(t, p, 40)
	})
}
