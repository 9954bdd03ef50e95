package cluster_test

import (
	"context"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// delayedLog is a raft log whose appends take a time that the test can change.
type delayedLog struct {
	raft.LogStore
	delay atomic.Int64
}

func (d *delayedLog) StoreLogs(logs []*raft.Log) error {
	time.Sleep(time.Duration(d.delay.Load()))
	return d.LogStore.StoreLogs(logs)
}

func (d *delayedLog) IsMonotonic() bool { return true }

// slowDisks is a cluster that gets records all the time. n1 leads at first.
type slowDisks struct {
	*testCluster
	logs map[string]*delayedLog
}

func withSlowDisks(t *testing.T, test func(*testing.T, slowDisks)) {
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		s := slowDisks{f, map[string]*delayedLog{}}
		for _, id := range f.ids {
			s.logs[id] = &delayedLog{}
			f.start(id, func(p *cluster.PeerOptions) {
				p.SetLog(func(l raft.LogStore) raft.LogStore {
					s.logs[id].LogStore = l
					return s.logs[id]
				})
			})
		}

		p := createTopic(t, f.makeLead("n1").Replica, "orders")
		defer f.publishAtLeader(p)()
		test(t, s)
		s.delay(0, f.ids...)
	})
}

// publishAtLeader publishes to whichever node leads, until it is stopped.
func (c *testCluster) publishAtLeader(p topic.PartitionID) (stop func()) {
	return tick.Start(c.t.Context(), func(ctx context.Context) {
		for range tick.Every(ctx, 500*time.Millisecond) {
			for _, m := range c.nodes {
				if m.Replica.IsLeader() {
					_, _, _ = m.Replica.ProposeAndWait(ctx, publish(p, 1, 0, smallBody(0)))
				}
			}
		}
	})
}

func (s slowDisks) delay(d time.Duration, ids ...string) {
	for _, id := range ids {
		s.logs[id].delay.Store(int64(d))
	}
}

// namedSlow returns the nodes whose disks the status calls slow.
func (s slowDisks) namedSlow() string {
	var ids []string
	for _, m := range s.nodes["n2"].Replica.Members(s.t.Context()).Members {
		if m.SlowDisk {
			ids = append(ids, m.ID)
		}
	}
	return strings.Join(ids, " ")
}

func TestLeaderWithASlowDiskYieldsAndThenBacksOff(t *testing.T) {
	suite.Need(t, suite.Check)
	withSlowDisks(t, func(t *testing.T, s slowDisks) {
		n1 := s.nodes["n1"]
		s.delay(2*time.Second, "n1")
		time.Sleep(10 * time.Second)
		if !n1.leads() {
			t.Fatal("n1 has yielded before it has measured for ten seconds")
		}

		time.Sleep(20 * time.Second)
		if n1.leads() || s.namedSlow() != "n1" || !n1.Replica.IsSlowFollower() {
			t.Fatalf("after 30 s, n1 leads: %v; it sends clients away: %v; the status names %q", n1.leads(),
				n1.Replica.IsSlowFollower(), s.namedSlow())
		}

		s.delay(0, "n1")
		time.Sleep(8 * time.Second)
		if s.namedSlow() != "" || n1.Replica.IsSlowFollower() {
			t.Fatal("a disk that has recovered still counts as slow")
		}

		s.makeLead("n1")
		s.delay(2*time.Second, "n1")
		time.Sleep(25 * time.Second)
		if !n1.leads() {
			t.Fatal("n1 has yielded twice within a minute")
		}

		time.Sleep(30 * time.Second)
		if n1.leads() {
			t.Error("n1 does not yield after its back-off")
		}
	})
}

func TestLeadershipStaysIfNoOtherLeaderWouldBeFaster(t *testing.T) {
	suite.Need(t, suite.Full)
	for _, slow := range []string{"n1 n2 n3", "n1 n2", "n3"} {
		t.Run(slow, func(t *testing.T) {
			withSlowDisks(t, func(t *testing.T, s slowDisks) {
				term := s.nodes["n1"].Replica.Status().Term
				s.delay(2*time.Second, strings.Fields(slow)...)
				time.Sleep(time.Minute)

				if now := s.nodes["n1"].Replica.Status().Term; now != term || s.namedSlow() != slow {
					t.Errorf("the term went from %d to %d, and the status names %q", term, now, s.namedSlow())
				}
				for id, m := range s.nodes {
					if away := m.Replica.IsSlowFollower(); away != (id == slow) {
						t.Errorf("%s sends its clients away: %v", id, away)
					}
				}
			})
		})
	}
}

func TestElectionWaitsForSlowVotes(t *testing.T) {
	suite.Need(t, suite.Check)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		var slow atomic.Bool
		delayVotes := func(_ raft.ServerID, _, answer any) error {
			if _, vote := answer.(*raft.RequestVoteResponse); vote && slow.Load() {
				time.Sleep(5 * time.Second)
			}
			return nil
		}
		for _, id := range f.ids {
			f.start(id, func(p *cluster.PeerOptions) { p.SetIntercept(delayVotes) })
		}

		// n3 lacks the last entry, as a slow node does.
		leader := f.makeLead("n1")
		f.settle()
		f.stop("n3")
		createTopic(t, leader.Replica, "orders")
		slow.Store(true)
		f.kill("n1")
		f.start("n3")

		time.Sleep(20 * time.Second)
		if !f.nodes["n2"].leads() {
			t.Errorf("n2 does not lead: %+v", f.nodes["n2"].Replica.Status())
		}
		f.checkTimeouts()
	})
}

func TestPausesOfAllFollowersDeposeNobody(t *testing.T) {
	suite.Need(t, suite.Check)
	inFaultyNet(t, func(t *testing.T, f *testCluster, l *faultyNet) {
		leader := f.makeLead("n1")
		term := leader.Replica.Status().Term

		for range 10 {
			time.Sleep(time.Second)
			go l.hold("n1", "n2", 700*time.Millisecond)
			l.hold("n1", "n3", 700*time.Millisecond)
		}

		if now := leader.Replica.Status().Term; now != term || !leader.leads() {
			t.Errorf("the term went from %d to %d; n1 leads: %v", term, now, leader.leads())
		}
	})
}

// smallPacketConn is a connection that loses large packets in one direction, while broken is set. As in TCP, nothing
// arrives behind a lost packet.
type smallPacketConn struct {
	net.Conn
	broken      *atomic.Bool
	losesWrites bool
	stuck       atomic.Bool
}

func (c *smallPacketConn) loses(bytes int) bool {
	if bytes > 1200 && c.broken.Load() {
		c.stuck.Store(true)
	}
	return c.stuck.Load()
}

func (c *smallPacketConn) Write(b []byte) (int, error) {
	if c.losesWrites && c.loses(len(b)) {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func (c *smallPacketConn) Read(b []byte) (int, error) {
	for {
		n, err := c.Conn.Read(b)
		if err != nil || c.losesWrites || !c.loses(n) {
			return n, err
		}
	}
}

// The cluster is idle, because the records of clients would not reach such a leader either.
func TestLeaderThatLosesLargePacketsIsDeposed(t *testing.T) {
	suite.Need(t, suite.Check)
	for _, outbound := range []bool{true, false} {
		inTestCluster(t, func(t *testing.T, f *testCluster) {
			var broken atomic.Bool
			f.start("n1", func(p *cluster.PeerOptions) {
				p.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
					c, err := f.network.DialContext(ctx, network, address)
					return &smallPacketConn{Conn: c, broken: &broken, losesWrites: outbound}, err
				}
			})
			f.start("n2")
			f.start("n3")
			f.makeLead("n1")
			f.settle()

			broken.Store(true)
			time.Sleep(12 * time.Second)
			if !f.nodes["n2"].leads() && !f.nodes["n3"].leads() {
				t.Errorf("outbound %v: no other node leads", outbound)
			}
			broken.Store(false)
		})
	}
}

func TestDeadNodeIsLoggedWhenItGoesAndReturnsAndRarelyBetween(t *testing.T) {
	suite.Need(t, suite.Full)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		var out logBuffer
		f.log = slog.New(slog.NewTextHandler(&out, nil))
		leader, _ := f.startWithRecords()
		down := string(f.follower(leader).id)
		time.Sleep(15 * time.Second)

		lines := out.lines()
		warnings := out.lines("WARN")
		f.stop(down)
		time.Sleep(6 * time.Minute)
		lines = out.lines() - lines

		f.start(down)
		time.Sleep(5 * time.Second)
		warnings = out.lines("WARN") - warnings

		if out.lines("does not respond", "peer="+down) != 2 || out.lines("responding again", "peer="+down) != 1 ||
			warnings != 3 || lines > 30 {
			t.Errorf("%d warnings and %d lines:\n%s", warnings, lines, &out)
		}
	})
}

func TestIdleLinkToARestartedNodeCausesNoAdvice(t *testing.T) {
	suite.Need(t, suite.Check)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		var out logBuffer
		f.log = slog.New(slog.NewTextHandler(&out, nil))
		f.startWithRecords()

		// A former leader keeps raft's links in a pool, and does not read them.
		former := f.makeLead("n1")
		f.makeLead("n2")
		f.stop("n3")
		f.start("n3")
		f.makeLead("n3")
		time.Sleep(3 * time.Second)

		former.Replica.Links().Recheck()
		if out.lines("empty data directory") > 0 {
			t.Errorf("a healthy node is to be emptied:\n%s", &out)
		}
	})
}

func TestLeaderThatIsSlowForMostOfAMinuteYields(t *testing.T) {
	suite.Need(t, suite.Check)
	for _, c := range []struct {
		slowOf12 time.Duration
		yields   bool
	}{{8 * time.Second, true}, {2 * time.Second, false}} {
		withSlowDisks(t, func(t *testing.T, s slowDisks) {
			for range 6 {
				s.delay(2*time.Second, "n1")
				time.Sleep(c.slowOf12)
				s.delay(0, "n1")
				time.Sleep(12*time.Second - c.slowOf12)
			}

			yielded, named := !s.nodes["n1"].leads(), s.namedSlow() == "n1"
			if yielded != c.yields || named != c.yields {
				t.Errorf("slow for %v of 12 s: n1 has yielded: %t; the status names it: %t", c.slowOf12, yielded, named)
			}
		})
	}
}
