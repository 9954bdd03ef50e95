package cluster_test

import (
	"bytes"
	"errors"
	"net"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// deadLinks makes every fetch fail.
func (s *replicaSet) deadLinks() {
	s.segments.setWrap(func(_ raft.ServerID, conn net.Conn) net.Conn { return &limitedConn{conn, new(atomic.Int64)} })
}

// TestLeaderPinsWhatItOffers: from the first attempt of an install, the leader pins all segments and the log after X,
// even if more is sealed. It releases them when the requests stop.
func TestLeaderPinsWhatItOffers(t *testing.T) {
	suite.Need(t, suite.Full)
	inReplicaSet(t, three, func(t *testing.T, c *replicaSet) {
		p := createTopic(t, c.leader().Replica, "orders")
		to := c.followers()[0]
		c.settle(to)
		c.away(t, p, to.id, 0, 2)
		c.deadLinks()
		c.heal()
		for c.installs() == 0 {
			time.Sleep(100 * time.Millisecond)
		}

		leader := c.leader()
		x, _ := leader.Log.Head()
		for range 3 {
			leader.pad(t, 2*cluster.LogWindow)
			c.seal()
		}

		if first, _ := bounds(t, leader.Replica.Store()); first > x.Point.Index+1 || c.leader() != leader {
			t.Errorf("the log begins at %d, a snapshot of entry %d is open", first, x.Point.Index)
		}

		c.cutOff(to.id)
		time.Sleep(2 * time.Minute)
		leader.pad(t, 10)
		c.seal()
		if first, _ := bounds(t, leader.Replica.Store()); first <= x.Point.Index+1 || c.leader() != leader {
			t.Errorf("the log begins at %d, although nobody asks for a snapshot any more", first)
		}

		c.segments.setWrap(nil)
		c.heal()
		c.settle(to)
		c.seal(c.followers()...)
		c.same(c.allNodes()...)
	})
}

// failures collects fail-stops instead of failing the test. A failed node does nothing more, like a process that ends.
func (s *replicaSet) failures() (failed chan error) {
	failed = make(chan error, 10)
	s.fail = func(_ raft.ServerID, err error) {
		failed <- err
		runtime.Goexit()
	}
	return failed
}

// TestStartFinishesAnInterruptedWipe: emptying the log after an install fails, or the node crashes just before or after
// that step, and the old log remains. That is a fail-stop, and the next start repairs it (docs/internals/storage.md,
// rule 8).
func TestStartFinishesAnInterruptedWipe(t *testing.T) {
	suite.Need(t, suite.Full)
	for _, action := range []failpoint.Action{failpoint.Error, failpoint.ErrorDone} {
		t.Run(string(action), func(t *testing.T) {
			inReplicaSet(t, three, func(t *testing.T, c *replicaSet) {
				defer failpoint.Disarm()
				p := createTopic(t, c.leader().Replica, "orders")
				to := c.followers()[0]
				c.settle(to)
				c.away(t, p, to.id, 0, 2)
				_, before := bounds(t, to.Replica.Store())
				failed := c.failures()
				failpoint.Arm("raft.wipe", action, 1)
				c.heal()
				if err := <-failed; !errors.Is(err, failpoint.ErrInjected) {
					t.Fatal(err)
				}

				if first, last := bounds(t, to.Replica.Store()); (last == before) != (action == failpoint.Error) ||
					(last == 0) != (action == failpoint.ErrorDone) {
					t.Errorf("the log is %d to %d, it ended at %d", first, last, before)
				}

				_ = to.stop()
				delete(c.nodes, to.id)
				c.wire()
				failpoint.Disarm()
				c.fail = nil
				to = c.start(to.id)
				h, _ := to.Log.Head()
				if first, last := bounds(t, to.Replica.Store()); !h.Installed || last > 0 && first != h.Point.Index+1 {
					t.Errorf("head %+v, log %d to %d", h, first, last)
				}

				c.settle(to)
				c.leader().big(t, p, 64, 70)
				c.seal(c.followers()...)
				c.same(c.allNodes()...)
			})
		})
	}
}

// TestInstallOverAnUncommittedTailStopsTheNode: the install removes uncommitted entries after X. raft would still
// assume that it has them, so the node stops. It is correct after a restart.
func TestInstallOverAnUncommittedTailStopsTheNode(t *testing.T) {
	suite.Need(t, suite.Full)
	inReplicaSet(t, three, func(t *testing.T, c *replicaSet) {
		old := c.leader()
		p := createTopic(t, old.Replica, "orders")
		c.settle(c.followers()...)
		c.cutOff(old.id)
		for range 6 * cluster.LogWindow {
			old.Replica.Raft().Apply(state.AppendEntryHeader(nil, 1), 0)
		}

		n := c.leader()
		for i := range 2 {
			n.big(t, p, 8*i, 8*i+8)
			n.pad(t, 3*cluster.LogWindow/2)
			c.seal(c.followers()...)
		}

		x, _ := n.Log.Head()
		if _, last := bounds(t, old.Replica.Store()); last <= x.Point.Index+cluster.LogWindow {
			t.Fatalf("the tail ends at %d, sealed are entries up to %d: the test proves nothing", last, x.Point.Index)
		}

		failed := c.failures()
		c.heal()
		if err := <-failed; !strings.Contains(err.Error(), "start the node again") {
			t.Fatal(err)
		}

		_ = old.stop()
		delete(c.nodes, old.id)
		c.wire()
		c.fail = nil
		old = c.start(old.id)
		before, fetched := c.installs(), c.segments.fetched(old.id)
		c.settle(old)

		// the leader did not hear that it worked
		if got := c.installs() - before; got > 1 || c.segments.fetched(old.id) != fetched {
			t.Errorf("%d installs after the start", got)
		}

		c.leader().big(t, p, 16, 20)
		c.seal(c.followers()...)
		c.same(c.allNodes()...)
	})
}

// TestWrongInstallStreamChangesNothing: raft's stream must be complete, match the position and members of the request,
// and be ahead of the node. Any other stream changes nothing.
func TestWrongInstallStreamChangesNothing(t *testing.T) {
	suite.Need(t, suite.Full)
	logtest.Expect(t)
	inReplicaSet(t, three, func(t *testing.T, c *replicaSet) {
		n := c.leader()
		p := createTopic(t, n.Replica, "orders")
		n.big(t, p, 0, 4)
		c.seal(c.followers()...)
		late, _ := n.Log.Exporter.Listing()
		n.big(t, p, 4, 8)
		h := c.seal(c.followers()...)
		n.big(t, p, 8, 12)
		to := c.followers()[0]
		c.settle(to)
		li, _ := n.Log.Exporter.Listing()
		_, last := bounds(t, to.Replica.Store())
		digest, files := to.Replica.Digest(), listFiles(t, c.dir(to.id)+"/storage")
		ahead := *li
		ahead.Point.Index = last + 100
		ahead.Segments = append(ahead.Segments[:1:1], li.Segments[1])
		ahead.Segments[1].Index = last + 100
		meta, err := cluster.Snapshots(n.Log).List()
		if err != nil {
			t.Fatal(err)
		}

		text := ahead.Append(nil)
		for name, test := range map[string]struct {
			index  uint64
			stream []byte
			want   string
			conf   uint64
		}{
			"late":         {late.Point.Index, late.Append(nil), "not ahead", meta[0].ConfigurationIndex},
			"the own head": {h.Point.Index, li.Append(nil), "not ahead", meta[0].ConfigurationIndex},
			"no list":      {last + 100, []byte("data"), "corrupt", meta[0].ConfigurationIndex},
			"cut short":    {last + 100, text[:len(text)-1], "corrupt", meta[0].ConfigurationIndex},
			"a bit": {last + 100,
				append(bytes.Clone(text[:20]), append([]byte{text[20] ^ 4}, text[21:]...)...), "corrupt",
				meta[0].ConfigurationIndex},
			"another cut":    {last + 101, text, "it is of entry", meta[0].ConfigurationIndex},
			"other members":  {last + 100, text, "other members", meta[0].ConfigurationIndex + 1},
			"longer than 16": {last + 100, make([]byte, 17<<20), "more than", meta[0].ConfigurationIndex},
		} {
			req := &raft.InstallSnapshotRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: 3, ID: []byte(n.id),
				Addr: []byte(n.id)}, SnapshotVersion: 1, Term: n.Replica.Raft().CurrentTerm(),
				LastLogIndex: test.index, LastLogTerm: h.Point.Term,
				Configuration: raft.EncodeConfiguration(meta[0].Configuration), ConfigurationIndex: test.conf,
				Size: int64(len(test.stream))}

			var resp raft.InstallSnapshotResponse
			err := n.link.InstallSnapshot(to.id, raft.ServerAddress(to.id), req, &resp, bytes.NewReader(test.stream))
			if err == nil || resp.Success || !strings.Contains(err.Error(), test.want) {
				t.Errorf("%s: %+v, %v, want %q", name, resp, err, test.want)
			}
		}

		if _, l := bounds(t, to.Replica.Store()); l < last || to.Replica.Digest() != digest ||
			listFiles(t, c.dir(to.id)+"/storage") != files {
			t.Error("an install that was refused changed the node")
		}

		n.big(t, p, 12, 14)
		c.seal(c.followers()...)
		c.same(c.allNodes()...)
	})
}

// TestStartAfterAnInstallChecksTheLog checks a start after an install. The log may begin right after X. A log with a
// missing range or lost acknowledged entries is refused.
func TestStartAfterAnInstallChecksTheLog(t *testing.T) {
	suite.Need(t, suite.Full)
	cut := func(from, to func(first, last uint64) uint64) func(*wal.WAL) error {
		return func(w *wal.WAL) error {
			first, err := w.FirstIndex()
			last, err2 := w.LastIndex()
			return errors.Join(err, err2, w.DeleteRange(from(first, last), to(first, last)))
		}
	}

	first := func(first, _ uint64) uint64 { return first }
	last := func(_, last uint64) uint64 { return last }
	for name, test := range map[string]struct {
		edit func(*wal.WAL) error
		want string // "" = it starts
	}{
		"as it was":       {func(*wal.WAL) error { return nil }, ""},
		"a missing range": {cut(first, first), "the ones between are lost"},
		"all lost":        {cut(first, last), "were written and synced"},
	} {
		t.Run(name, func(t *testing.T) {
			inReplicaSet(t, three, func(t *testing.T, c *replicaSet) {
				p := createTopic(t, c.leader().Replica, "orders")
				to := c.followers()[0]
				c.settle(to)
				c.away(t, p, to.id, 0, 2)
				c.heal()
				c.settle(to)
				c.leader().big(t, p, 64, 68)
				c.settle(to)
				h, _ := to.Log.Head()
				if first, _ := bounds(t, to.Replica.Store()); !h.Installed || first != h.Point.Index+1 {
					t.Fatalf("head %+v, the log begins at %d", h, first)
				}

				c.stop(to.id)
				editLog(t, c.dir(to.id), test.edit)
				to, err := c.open(to.id)
				if test.want != "" {
					if !errors.Is(err, raftlog.ErrCorrupt) || !strings.Contains(err.Error(), test.want) {
						t.Errorf("%v, want %q", err, test.want)
					}
					return
				}

				if err != nil {
					t.Fatal(err)
				}

				c.settle(to)
				c.seal(c.followers()...)
				c.same(c.allNodes()...)
			})
		})
	}
}

// TestInstalledNodeTruncatesAConflict: a node that was just installed has not got entry X. It gets X+1 from a leader
// that is cut off with it, never committed, and recovers by truncating it, without another install.
func TestInstalledNodeTruncatesAConflict(t *testing.T) {
	suite.Need(t, suite.Full)
	five := []raft.ServerID{"n1", "n2", "n3", "n4", "n5"}
	inReplicaSet(t, five, func(t *testing.T, c *replicaSet) {
		old := c.leader()
		p := createTopic(t, old.Replica, "orders")
		to := c.followers()[0]
		c.settle(to)
		c.cutOff(to.id)
		for i := range 2 {
			old.big(t, p, 4*i, 4*i+4)
			old.pad(t, cluster.LogWindow)
			c.seal(c.followers()...)
		}

		c.heal()
		h, _ := to.Log.Head()
		for !h.Installed { // leader and settle would write entries after X
			time.Sleep(10 * time.Millisecond)
			h, _ = to.Log.Head()
		}

		synctest.Wait()
		if first, last := bounds(t, to.Replica.Store()); old.Replica.Raft().State() != raft.Leader || last != 0 {
			t.Fatalf("head %+v, log %d to %d: the test proves nothing", h, first, last)
		}

		c.side = map[raft.ServerID]int{old.id: 1, to.id: 1}
		c.wire()
		old.Replica.Raft().Apply(state.AppendEntryHeader(nil, 1), 0)
		time.Sleep(100 * time.Millisecond)
		if first, last := bounds(t, to.Replica.Store()); first != h.Point.Index+1 || last != first {
			t.Fatalf("log %d to %d: the test proves nothing", first, last)
		}

		time.Sleep(time.Minute) // the others elect a leader, which writes X+1
		before := c.installs()
		c.heal()
		time.Sleep(10 * time.Second)
		c.leader().big(t, p, 8, 10)
		all := []*member{c.nodes["n1"], c.nodes["n2"], c.nodes["n3"], c.nodes["n4"], c.nodes["n5"]}
		c.settle(all...)
		if got := c.installs() - before; got != 0 {
			t.Errorf("%d installs", got)
		}

		var at raft.Log
		if err := to.Replica.Store().GetLog(h.Point.Index+1, &at); err != nil || at.Term <= h.Point.Term {
			t.Errorf("entry X+1: %+v, %v: it was not replaced", at, err)
		}

		c.seal(c.followers()...)
		c.same(all...)
	})
}
