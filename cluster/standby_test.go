package cluster_test

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func (c *testCluster) makeStandby(through *member, id string) error {
	return through.change(c.t, protocol.MemberChange{Action: protocol.ActionStandby, Node: id, Address: c.address(id)})
}

// addStandby adds n4 as a standby, and starts it.
func (c *testCluster) addStandby(through *member, change ...func(*cluster.PeerOptions)) *member {
	c.t.Helper()
	if err := c.makeStandby(through, "n4"); err != nil {
		c.t.Fatal(err)
	}
	return c.start("n4", append(change, c.joiner("n4", "n1"))...)
}

// staysStandby gives the leader more than the time for a promotion.
func (c *testCluster) staysStandby(id, when string) {
	c.t.Helper()
	c.same()
	time.Sleep(10 * time.Second)
	for _, m := range c.ready(c.running()...).Replica.Members(c.t.Context()).Members {
		if m.ID == id && (m.Role != protocol.MemberStandby || m.Voter || m.Error != "") {
			c.t.Fatalf("%s: %+v", when, m)
		}
	}
}

func wantRefusal(t *testing.T, err error, text string) {
	t.Helper()
	if codeOfChange(err) != protocol.CodeConflict || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want a conflict with %q", err, text)
	}
}

func TestStandbyNeverVotes(t *testing.T) {
	suite.Need(t, suite.Check)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		leader, p := f.startWithRecords()
		f.addStandby(leader)
		f.staysStandby("n4", "after it has joined")
		wantRefusal(t, leader.change(t, protocol.MemberChange{Action: protocol.ActionTransfer, Node: "n4"}), "is a standby")
		wantRefusal(t, leader.change(t, protocol.MemberChange{Action: protocol.ActionJoin, Node: "n4",
			Address: f.address("n4")}), "is a standby")

		if err := leader.Replica.Rotate(t.Context()); err != nil {
			t.Fatal(err)
		}
		f.lead(string(f.follower(leader).id))
		f.staysStandby("n4", "under another leader")
		f.stopAll()
		f.startAll()
		f.start("n4", f.joiner("n4", "n1"))
		f.staysStandby("n4", "after a start from a checkpoint")

		for _, id := range []string{"n4", "n3"} { // a standby is no node that catches up, for which n3 would wait
			f.wipe(id)
			f.start(id, f.joiner(id, "n1"))
			time.Sleep(5 * time.Second)
			if err := f.nodes["n1"].change(t, protocol.MemberChange{Action: protocol.ActionReplace, Node: id}); err != nil {
				t.Fatal(err)
			}
			f.staysStandby("n4", "after the disk of "+id+" was replaced")
		}
		f.nodes["n4"].holds(t, p, 20)
	})
}

// A leader that repeated its heartbeats without a pause would stop virtual time, and so hang this test.
func TestStandbyConfirmsNoRead(t *testing.T) {
	suite.Need(t, suite.Check)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		leader, _ := f.startWithRecords()
		f.addStandby(leader)
		f.staysStandby("n4", "after it has joined")
		for _, id := range threeIDs {
			if id != string(leader.id) {
				f.nodes[id].Replica.Links().Suspend(errors.New("the test cuts it off"))
			}
		}

		if _, err := leader.Replica.ReadIndex(t.Context()); !errors.Is(err, cluster.ErrUnconfirmed) {
			t.Errorf("got %v, want %v", err, cluster.ErrUnconfirmed)
		}
	})
}

// TestVoterBecomesStandby: the leader gives up its vote and keeps its data, but not while the cluster needs that vote.
func TestVoterBecomesStandby(t *testing.T) {
	suite.Need(t, suite.Full)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		leader, p := f.startWithRecords()
		id, other := string(leader.id), string(f.follower(leader).id)
		f.stop(other)
		wantRefusal(t, f.makeStandby(leader, id), "1 of 2 other voters")
		f.start(other)
		f.settle()
		if err := f.makeStandby(leader, id); err != nil {
			t.Fatal(err)
		}

		f.staysStandby(id, "after it was the leader")
		f.ready(f.ids...).fill(t, p, 20, 30)
		f.same()
		leader.holds(t, p, 30)
	})
}

// TestSlowStandbyHoldsNothingBack: the standby makes progress, and needs minutes to catch up. No write waits for it,
// the status shows how far behind it is, and the leader erases meanwhile.
func TestSlowStandbyHoldsNothingBack(t *testing.T) {
	suite.Need(t, suite.Full)
	for _, from := range []string{"log", "segments"} {
		t.Run(from, func(t *testing.T) {
			inTestCluster(t, func(t *testing.T, f *testCluster) {
				f.startAll()
				leader := f.ready(f.ids...)
				p := createTopic(t, leader.Replica, "orders")
				erase := func() {
					t.Helper()
					index, err := leader.Replica.Erase(t.Context(), cluster.AuthVersion{}, "")
					time.Sleep(30 * time.Second)
					for _, m := range leader.Replica.Members(t.Context()).Members {
						if err != nil || m.Voter && m.Erased < index {
							t.Fatalf("30 s after entry %d began to erase: %+v, %v", index, m, err)
						}
					}
				}
				if from == "segments" {
					leader.big(t, p, 0, 150)
					erase() // which drops the log
					standby := f.addStandby(leader, func(p *cluster.PeerOptions) {
						dial := p.Dial
						p.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
							c, err := dial(ctx, network, address)
							return slowLink{slowLink{slowLink{c}}}, err // 130 KB a second
						}
					})

					time.Sleep(15 * time.Second)
					erase()
					eventually(t, "it has caught up", func() bool {
						time.Sleep(3 * time.Second)
						return standby.Log.NextOffset(p) == 150
					})
					return
				}

				f.addStandby(leader, func(p *cluster.PeerOptions) {
					p.SetLog(func(l raft.LogStore) raft.LogStore { return &syncingLog{LogStore: l, takes: 4 * time.Second} })
				})
				time.Sleep(20 * time.Second)
				began := time.Now()
				leader.pad(t, 30*cluster.AppendEntriesDefault)
				if time.Since(began) > time.Second {
					t.Errorf("the writes took %v", time.Since(began))
				}

				leader.big(t, p, 0, 1)
				time.Sleep(time.Second)
				if m := leader.Replica.Members(t.Context()).Members; m[0].BehindMs != 0 || m[3].BehindMs < 5000 {
					t.Errorf("a voter is %d ms behind, and the standby %d ms", m[0].BehindMs, m[3].BehindMs)
				}
				erase()
			})
		})
	}
}

// TestBrokenStandbyHoldsNothingBack: its full disk does not make the leader hurry, and an upgrade waits for it only
// while it answers with an old program.
func TestBrokenStandbyHoldsNothingBack(t *testing.T) {
	suite.Need(t, suite.Full)
	logtest.Expect(t)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		f.startAll()
		leader := f.ready(f.ids...)
		f.addStandby(leader)
		f.settle()
		f.adopt("n4")
		f.full("n4", true)
		time.Sleep(15 * time.Second)
		if !pauses(leader.Log.Scheduler()) {
			t.Error("the background work of the leader does not yield to publishers")
		}

		finalize := protocol.MemberChange{Action: protocol.ActionFinalize, Version: uint8(format.Latest + 1)}
		wantRefusal(t, leader.change(t, finalize), "node n4 runs a program")
		f.stop("n4")
		if err := leader.change(t, finalize); err == nil || strings.Contains(err.Error(), "n4") {
			t.Errorf("got %v, want a refusal that names only the voters", err)
		}
	})
}

// farLink counts its writes, each of which costs a round trip.
type farLink struct {
	net.Conn
	writes *atomic.Int64
}

func (l farLink) Write(b []byte) (int, error) {
	l.writes.Add(1)
	time.Sleep(80 * time.Millisecond)
	return l.Conn.Write(b)
}

// TestFarSegmentsNeedFewRoundTrips: a segment costs a round trip for each file, not for each part, and after the first
// one several come at once.
func TestFarSegmentsNeedFewRoundTrips(t *testing.T) {
	suite.Need(t, suite.Full)
	inReplicaSet(t, three, func(t *testing.T, c *replicaSet) {
		const segments = 3
		p := createTopic(t, c.leader().Replica, "orders")
		to, leader := c.followers()[0], c.leader()
		c.settle(to)
		c.away(t, p, to.id, 0, segments)
		var writes, open atomic.Int64
		var together atomic.Bool

		c.segments.setDial(func(context.Context, raft.ServerID, raft.Server) (net.Conn, error) {
			time.Sleep(240 * time.Millisecond)
			here, there := net.Pipe()
			if open.Add(1) > 1 {
				together.Store(true)
			}

			c.segments.work.Go(func() {
				leader.Replica.ServeSegments(there)
				open.Add(-1)
			})
			return farLink{here, &writes}, nil
		})

		c.heal()
		c.settle(to)
		to.holdsBig(t, p, segments*32)
		if files := len(leader.Log.Status()[0].Files) + 1; writes.Load() > int64(segments*files) || !together.Load() {
			t.Errorf("%d round trips for %d segments of %d files; several at once: %v", writes.Load(), segments, files,
				together.Load())
		}
	})
}

// TestStandbyRecoversWithoutReading: damage that stops the recovery of a voter does not stop that of a standby, which
// does not read it. A missing segment stops both.
func TestStandbyRecoversWithoutReading(t *testing.T) {
	suite.Need(t, suite.Full)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		f.startAll()
		leader := f.ready(f.ids...)
		p := createTopic(t, leader.Replica, "orders")
		f.addStandby(leader)
		for i := range 2 {
			leader.big(t, p, i*4, i*4+4)
			if err := leader.Replica.Rotate(t.Context()); err != nil {
				t.Fatal(err)
			}
		}

		f.same()
		f.stopAll()
		first := func(id string) string {
			return filepath.Join(f.dir(id), "storage", "segments", "0000000001-0000000001")
		}
		for _, id := range []string{"n1", "n4"} {
			flipFile(t, filepath.Join(first(id), "000001.vlog"), 100_000, 3)
		}

		if _, err := recovery.OpenSurvivor(t.Context(), f.dir("n1"), nil, ignore); err == nil {
			t.Fatal("a voter with a damaged segment is accepted")
		}

		aside := filepath.Join(t.TempDir(), "aside")
		if err := os.Rename(first("n4"), aside); err != nil {
			t.Fatal(err)
		}

		_, err := recovery.OpenSurvivor(t.Context(), f.dir("n4"), nil, ignore)
		if err == nil || !strings.Contains(err.Error(), "records 0 to 3 are missing") {
			t.Fatalf("without a segment: %v", err)
		}
		if err := os.Rename(aside, first("n4")); err != nil {
			t.Fatal(err)
		}
		if report := recoverFolder(t, f.dir("n4")); !report.Standby {
			t.Errorf("%+v", report)
		}

		logtest.Expect(t) // the scrub may find the damage
		n := f.start("n4", f.joiner("n4", "n1"))
		f.ready("n4").big(t, p, 8, 9)
		if n.Replica.View().IsStandby("n4") {
			t.Error("it is still a standby")
		}
	})
}

// The leader moves a standby by taking it out of raft's configuration, and adding it again. That also happens about a
// second after it has joined. The site may be lost between the two entries.
func TestStandbyRecoversInTheMiddleOfAMove(t *testing.T) {
	suite.Need(t, suite.Check)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		leader, p := f.startWithRecords()
		standby := f.addStandby(leader)
		f.staysStandby("n4", "after it has joined")

		removal := leader.Replica.Raft().RemoveServer("n4", 0, 0)
		if err := removal.Error(); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if last := standby.Replica.Raft().LastIndex(); last != removal.Index() {
			t.Fatalf("the log of the standby ends at entry %d, want %d", last, removal.Index())
		}
		f.stop("n4")
		f.stopAll()

		recoverFolder(t, f.dir("n4"))
		f.start("n4", f.joiner("n4", "n1"))
		f.ready("n4").holds(t, p, 20)
	})
}
