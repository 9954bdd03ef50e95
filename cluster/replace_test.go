package cluster_test

import (
	"errors"
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

var fiveIDs = []string{"n1", "n2", "n3", "n4", "n5"}

// pods runs nodes as a StatefulSet does: all have the same options, and the join list names the first three.
type pods struct {
	*testCluster
	audit logBuffer
	topic topic.PartitionID
	count int // of records
}

func inPods(t *testing.T, ids []string, test func(t *testing.T, s *pods)) {
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		s := &pods{testCluster: f}
		f.ids = ids
		s.run(ids...)
		s.topic = createTopic(t, s.voting().Replica, "orders")
		s.write()
		test(t, s)
	})
}

func (p *pods) run(ids ...string) {
	for _, id := range ids {
		p.start(id, func(options *cluster.PeerOptions) {
			options.ReplaceLost, options.AcceptNew, options.Audit = true, true, slog.New(slog.NewTextHandler(&p.audit, nil))
			options.Join, options.BootstrapExpect = options.Join[:3], 3
			if !slices.Contains(threeIDs, id) {
				options.Join, options.BootstrapExpect = append(options.Join, cluster.Node{ID: id, Address: p.address(id)}), 0
			}
		})
	}
}

// wipe kills nodes and deletes their data folders.
func (c *testCluster) wipe(ids ...string) {
	c.t.Helper()
	for _, id := range ids {
		if c.nodes[id] != nil {
			c.kill(id)
		}
		if err := os.RemoveAll(c.dir(id)); err != nil {
			c.t.Fatal(err)
		}
	}
}

// voting waits until all running nodes vote with their disks, and returns the leader.
func (c *testCluster) voting() *member {
	c.t.Helper()
	for _, id := range c.running() {
		eventually(c.t, id+" votes", c.nodes[id].Replica.Votes)
	}
	return c.ready(c.running()...)
}

// write publishes, and checks that every running node has all records.
func (p *pods) write() {
	p.t.Helper()
	p.voting().fill(p.t, p.topic, p.count, p.count+30)
	p.count += 30
	p.same()
	for _, m := range p.nodes {
		m.holds(p.t, p.topic, p.count)
	}
}

// staysEmpty checks that nodes neither get a log nor begin one.
func (c *testCluster) staysEmpty(ids ...string) {
	c.t.Helper()
	time.Sleep(30 * time.Second)
	for _, id := range ids {
		if m := c.nodes[id].Replica; m.Status().Last != 0 || m.Votes() {
			c.t.Fatalf("%s is not empty any more: %+v", id, m.Status())
		}
	}
}

// TestLostDisksHealInTurn replaces every disk. Then two of the new ones are a majority after a restart, although their
// segments know no replacement, and an old disk is told that it was removed.
func TestLostDisksHealInTurn(t *testing.T) {
	suite.Need(t, suite.Check)
	inPods(t, threeIDs, func(t *testing.T, s *pods) {
		leader := s.voting()
		leader.pad(t, cluster.LogWindow+100) // so that the new disks get the segment, and not its entries
		if err := leader.Replica.Rotate(t.Context()); err != nil {
			t.Fatal(err)
		}
		s.write()
		s.stop("n3")
		back := keep(t, s.dir("n3"))
		s.run("n3")
		for _, id := range []string{"n1", "n2", "n3", "n1"} {
			s.wipe(id)
			s.run(id)
			s.write()
		}
		if n := strings.Count(s.audit.String(), "msg=change port=peer request=cluster.replace_lost_nodes"); n != 4 {
			t.Errorf("%d of 4 replacements are in the audit log", n)
		}
		s.stopAll()
		s.run("n1", "n2")
		s.write()

		back()
		s.run("n3")
		s.nodes["n3"].gone(t)
		s.wipe("n3")
		s.run("n3")
		s.write()
	})
}

// TestLostDiskNeedsACommand: without the setting nothing happens, join fails, and replace needs the empty node.
func TestLostDiskNeedsACommand(t *testing.T) {
	suite.Need(t, suite.Check)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		_, p := f.startWithRecords()
		f.wipe("n1")
		leader := f.ready("n2", "n3")
		replace := protocol.MemberChange{Action: protocol.ActionReplace, Node: "n1"}
		if err := leader.change(t, replace); codeOfChange(err) != protocol.CodeConflict {
			t.Errorf("replace a node that is down: %v", err)
		}
		if err := leader.change(t, replace); !strings.Contains(err.Error(), "waxwing cluster remove n1") {
			t.Errorf("no advice for a node with a new address: %v", err)
		}

		f.start("n1")
		f.staysEmpty("n1")
		const advice = "waxwing cluster replace n1"
		err := leader.change(t, protocol.MemberChange{Action: protocol.ActionJoin, Node: "n1", Address: f.address("n1")})
		if codeOfChange(err) != protocol.CodeConflict || !strings.Contains(err.Error(), advice) {
			t.Errorf("join: %v, want %q", err, advice)
		}
		if c := leader.Replica.Members(t.Context()); !strings.Contains(c.Members[0].Error, advice) || c.Advice != "" {
			t.Errorf("status: %+v", c)
		}

		for range 2 {
			if err := f.nodes["n2"].change(t, replace); err != nil {
				t.Fatal(err)
			}
		}

		f.voting()
		f.kill(string(leader.id))
		f.ready(f.running()...).fill(t, p, 20, 40)
		f.same()
		f.nodes["n1"].holds(t, p, 40)
	})
}

// TestLostMajorityWaits: nothing happens by itself, status says what to do, and after that the names work again.
func TestLostMajorityWaits(t *testing.T) {
	suite.Need(t, suite.Check)
	inPods(t, threeIDs, func(t *testing.T, s *pods) {
		s.wipe("n1", "n2")
		s.run("n1", "n2")
		s.staysEmpty("n1", "n2")
		if c := s.nodes["n3"].Replica.Members(t.Context()); c.Leader != "" ||
			!strings.Contains(c.Advice, "(n1, n2)") || !strings.Contains(c.Advice, "waxwing cluster recover") {
			t.Errorf("status: %+v", c)
		}

		s.stop("n3")
		recoverFolder(t, s.dir("n3"))
		s.run("n3")
		s.write()
	})
}

// TestLostDisksOfFive: two are replaced one after the other, by a leader that their join list does not name. The first
// three do not begin a second cluster, not even after the other two have gone.
func TestLostDisksOfFive(t *testing.T) {
	suite.Need(t, suite.Full)
	inPods(t, fiveIDs, func(t *testing.T, s *pods) {
		if err := s.voting().change(t, protocol.MemberChange{Action: protocol.ActionTransfer, Node: "n5"}); err != nil {
			t.Fatal(err)
		}
		s.wipe("n1", "n2")
		s.run("n1", "n2")
		eventually(t, "both vote", func() bool {
			if voters := s.nodes["n5"].Replica.Voters(); len(voters) < 4 {
				t.Fatalf("the voters are %v", voters)
			}
			return s.nodes["n1"].Replica.Votes() && s.nodes["n2"].Replica.Votes()
		})
		s.write()

		s.wipe(threeIDs...)
		time.Sleep(10 * time.Second)
		s.run(threeIDs...)
		s.staysEmpty(threeIDs...)
		s.stop("n4")
		s.stop("n5")
		s.staysEmpty(threeIDs...)
		if advice := s.nodes["n1"].Replica.Advice(); !strings.Contains(advice, "restart") {
			t.Errorf("no way to begin anew: %q", advice)
		}
	})
}

// TestRemovedNamesReturn shrinks and grows: old disks stay out, and so do empty ones until an admin joins them. A
// member that has missed all of it follows a leader whose disk it has never seen.
func TestRemovedNamesReturn(t *testing.T) {
	suite.Need(t, suite.Full)
	inPods(t, fiveIDs, func(t *testing.T, s *pods) {
		s.stop("n3")
		for _, id := range []string{"n5", "n4"} {
			s.remove(s.nodes["n1"], id)
			s.nodes[id].gone(t)
			s.stop(id)
		}

		s.write()
		s.wipe("n4", "n5")
		s.run("n4")
		s.staysEmpty("n4")

		// The Helm chart joins a node before its pod exists.
		s.join(s.nodes["n1"], "n4")
		s.join(s.nodes["n1"], "n5")
		s.run("n5")
		s.write()
		if n := strings.Count(s.audit.String(), "request=cluster.accept_new_nodes"); n != 2 {
			t.Errorf("%d joins without an admin are in the audit log, want the first 2", n)
		}
		if err := s.voting().change(t, protocol.MemberChange{Action: protocol.ActionTransfer, Node: "n5"}); err != nil {
			t.Fatal(err)
		}

		s.run("n3")
		s.write()
	})
}

// TestLostNodesReturnAfterARecovery: no admin has removed them, so their empty disks join by themselves.
func TestLostNodesReturnAfterARecovery(t *testing.T) {
	suite.Need(t, suite.Full)
	inPods(t, []string{"n1", "n2", "n3", "n4"}, func(t *testing.T, s *pods) {
		s.stop("n4")
		s.remove(s.voting(), "n4")
		s.write()
		s.stopAll()
		s.wipe("n2", "n3", "n4")
		recoverFolder(t, s.dir("n1"))

		s.run(threeIDs...)
		s.write()
		s.run("n4")
		s.staysEmpty("n4")

		s.stop("n4")
		s.stop("n3")
		s.remove(s.voting(), "n3")
		s.wipe("n3")
		s.run("n3")
		s.staysEmpty("n3")
	})
}

// TestRemovedNameNeedsACommand: without AcceptNew an empty node waits for an admin, who is told if it has the old disk.
func TestRemovedNameNeedsACommand(t *testing.T) {
	suite.Need(t, suite.Check)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		f.startWithRecords()
		f.stop("n3")
		leader := f.ready("n1", "n2")
		f.remove(leader, "n3")
		f.start("n3")
		err := leader.change(t, protocol.MemberChange{Action: protocol.ActionJoin, Node: "n3", Address: f.address("n3")})
		if codeOfChange(err) != protocol.CodeConflict || !strings.Contains(err.Error(), "needs an empty data directory") {
			t.Errorf("join with the old disk: %v", err)
		}

		f.wipe("n3")
		f.start("n3", func(p *cluster.PeerOptions) { p.AcceptNew = true }) // the leader decides
		f.staysEmpty("n3")
		f.join(leader, "n3")
		f.voting()
		f.same()
	})
}

// TestNewDiskDoesNotLeadThePast: a cluster has grown from n1 alone. The new disk of n1 gets only the part of the log in
// which n1 is the only voter. It must not elect itself, not even after a restart.
func TestNewDiskDoesNotLeadThePast(t *testing.T) {
	suite.Need(t, suite.Full)
	logtest.Expect(t, "lacks entries that are known to be committed")
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		if err := openWith(t, f.dir("n1"), nil); err != nil {
			t.Fatal(err)
		}
		joins := func(p *cluster.PeerOptions) { p.BootstrapExpect = 0 }
		first := f.start("n1", joins)
		f.ready("n1")
		for _, id := range []string{"n2", "n3"} {
			f.start(id, joins)
		}

		// The first request ends before the large record, because only small entries fill it up.
		first.pad(t, 2*cluster.AppendEntriesDefault)
		large := publish(createTopic(t, first.Replica, "large"), 1, 0, make([]byte, 512<<10))
		if _, _, err := first.Replica.ProposeAndWait(t.Context(), large); err != nil {
			t.Fatal(err)
		}

		f.join(first, "n2")
		f.join(first, "n3")
		f.voting()
		f.wipe("n1")
		leader := f.ready("n2", "n3")

		disk := &slowLog{}
		release := disk.hold()
		f.start("n1", joins, func(c *cluster.PeerOptions) {
			c.SetLog(func(l raft.LogStore) raft.LogStore { disk.LogStore = l; return disk })
		})
		if err := leader.change(t, protocol.MemberChange{Action: protocol.ActionReplace, Node: "n1"}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second) // it is writing the first entries
		for _, id := range []string{"n2", "n3"} {
			f.nodes[id].Replica.Links().Suspend(errors.New("the test cuts it off"))
		}
		release(nil)
		for range 2 {
			time.Sleep(10 * time.Second)
			if m := f.nodes["n1"].Replica; !slices.Equal(m.Voters(), []string{"n1"}) || m.Raft().State() == raft.Leader {
				t.Fatalf("the voters are %v, want n1, which does not lead: %+v", m.Voters(), m.Status())
			}
			f.stop("n1")
			f.start("n1", joins)
		}
		for _, id := range []string{"n2", "n3"} {
			f.nodes[id].Replica.Links().Resume()
		}
		eventually(t, "n1 has caught up", func() bool { return len(f.nodes["n1"].Replica.Voters()) == 3 })
		f.same()
	})
}

// TestRetiredDisksStayOutAfterARestart: copies of two replaced disks elect a leader. The third node has just started,
// so its state knows no replacement. It must not follow them, or they would overwrite its records.
func TestRetiredDisksStayOutAfterARestart(t *testing.T) {
	suite.Need(t, suite.Check)
	inPods(t, threeIDs, func(t *testing.T, s *pods) {
		s.stopAll()
		copies := []func(){keep(t, s.dir("n1")), keep(t, s.dir("n2"))}
		s.run(threeIDs...)
		s.voting()
		for _, id := range []string{"n1", "n2"} {
			s.wipe(id)
			s.run(id)
			s.write()
		}

		s.stopAll()
		for _, back := range copies {
			back()
		}

		s.run(threeIDs...)
		time.Sleep(15 * time.Second)
		if status := s.nodes["n3"].Replica.Status(); status.Leader != "" {
			t.Fatalf("n3 follows a retired disk: %+v", status)
		}

		s.stopAll()
		recoverFolder(t, s.dir("n3"))
		s.run("n3")
		s.write()
	})
}

// TestDiskOfAnEarlierClusterCannotJoin: it has no sealed segment, so after a start its state names no cluster. raft
// would take its entries for those of the new cluster, since they have the same indexes and terms.
func TestDiskOfAnEarlierClusterCannotJoin(t *testing.T) {
	suite.Need(t, suite.Check)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		f.startWithRecords()
		f.settle()
		f.stopAll()
		back := keep(t, f.dir("n3"))
		f.wipe(threeIDs...)
		f.startWithRecords()
		f.stop("n3")
		leader := f.ready("n1", "n2")
		f.remove(leader, "n3")
		back()
		f.start("n3")
		err := leader.change(t, protocol.MemberChange{Action: protocol.ActionJoin, Node: "n3", Address: f.address("n3")})
		if codeOfChange(err) != protocol.CodeConflict || !strings.Contains(err.Error(), "belongs to cluster") {
			t.Errorf("join: %v", err)
		}
	})
}
