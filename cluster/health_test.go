package cluster_test

import (
	"errors"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// full makes the disk of a node look full from its next start on, or not.
func (c *testCluster) full(id string, full bool) {
	if c.guards == nil {
		c.guards = map[string]uint64{}
	}
	c.guards[id] = 0
	if full {
		c.guards[id] = c.nodes[id].Log.Space().Total - 192<<20 // a node does not start without room for an empty log
	}
	c.stop(id)
	c.start(id)
}

// makeLead makes a node lead, full or not.
func (c *testCluster) makeLead(id string) *member {
	c.t.Helper()
	for range 100 {
		leader := c.ready(c.running()...)
		if string(leader.id) == id {
			return leader
		}
		_ = leader.Replica.Raft().LeadershipTransferToServer(raft.ServerID(id),
			raftnode.Address(id, c.address(id))).Error()
	}
	c.t.Fatalf("%s does not lead", id)
	return nil
}

// TestFullLeaderYields: a leader whose disk is below its guard transfers leadership to a node that has room, and does
// not get it back. As long as two of three disks are full, publishes are refused; they continue once a majority has
// room.
func TestFullLeaderYields(t *testing.T) {
	suite.Need(t, suite.Full)
	logtest.Expect(t, "less free space than storage.guard_bytes")
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		f.startWithRecords()
		f.full("n1", true)
		f.makeLead("n1")
		time.Sleep(5 * time.Second)
		next := f.ready(f.ids...)
		if string(next.id) == "n1" || next.Replica.CheckSpace() != nil || f.nodes["n1"].Replica.CheckSpace() != nil {
			t.Fatalf("%s leads; full: %v, %v", next.id, next.Replica.CheckSpace(), f.nodes["n1"].Replica.CheckSpace())
		}
		term := next.Replica.Status().Term
		time.Sleep(time.Minute)
		if now := next.Replica.Status(); now.Term != term || now.Leader != string(next.id) {
			t.Errorf("leadership went on from %s in term %d: %+v", next.id, term, now)
		}

		f.full("n2", true)
		f.makeLead("n3")
		time.Sleep(5 * time.Second)
		n3 := f.ready(f.ids...)
		if err := n3.Replica.CheckSpace(); string(n3.id) != "n3" || !errors.Is(err, propose.ErrDiskFull) {
			t.Errorf("%s leads, two of three disks are full: %v", n3.id, err)
		}
		f.full("n1", false)
		f.ready(f.ids...)
		time.Sleep(5 * time.Second)
		if leader := f.ready(f.ids...); leader.Replica.CheckSpace() != nil {
			t.Errorf("a majority has room: %v", leader.Replica.CheckSpace())
		}
	})
}

// TestDeposedLeaderRaisesNoAlarm: a leader tries to transfer leadership just as it loses it, as after a long pause of
// its process. The others take over by themselves, so logtest must find no error about that.
func TestDeposedLeaderRaisesNoAlarm(t *testing.T) {
	suite.Need(t, suite.Check)
	logtest.Expect(t, "storage.guard_bytes: publishes are refused")
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		f.startWithRecords()
		f.full("n1", true)
		f.same()

		// A node checks its health at each full second.
		time.Sleep(tick.UntilMultiple(time.Second) + time.Millisecond)
		leader := f.makeLead("n1")
		time.Sleep(tick.UntilMultiple(time.Second) - time.Millisecond)
		leader.Replica.Links().Suspend(errors.New("the test cuts it off"))

		time.Sleep(10 * time.Second)
		leader.Replica.Links().Resume()
		if f.ready(f.ids...) == leader {
			t.Error("n1 still leads")
		}
	})
}

// TestStuckLeaderYields: a leader that applies nothing, since its storage does not write, transfers leadership.
func TestStuckLeaderYields(t *testing.T) {
	suite.Need(t, suite.Full)
	inTestCluster(t, func(t *testing.T, f *testCluster) {
		f.queue = 1000
		leader, p := f.startWithRecords()
		failpoint.Arm("storage.write", failpoint.Hang, 1) // on whatever node comes first
		defer failpoint.Disarm()

		for i := range 100 {
			leader.Replica.Propose(publish(p, 1, uint64(20+i), smallBody(20+i)), func(apply.Result, uint64, error) {})
			time.Sleep(50 * time.Millisecond)
		}

		stuck := leader
		for _, m := range f.nodes {
			if m.Replica.View().Applied() < stuck.Replica.View().Applied() {
				stuck = m
			}
		}

		if stuck != leader && leader.Replica.Raft().State() == raft.Leader {
			if err := leader.Replica.Raft().LeadershipTransferToServer(stuck.id,
				raftnode.Address(string(stuck.id), f.address(string(stuck.id)))).Error(); err != nil {
				t.Fatal(err)
			}
		}

		time.Sleep(10 * time.Second)
		if id, _ := stuck.Replica.Leader(); id == "" || id == string(stuck.id) {
			t.Errorf("%s applies nothing, and %q leads", stuck.id, id)
		}

		failpoint.Disarm()
		f.same()
	})
}
