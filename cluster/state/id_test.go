package state_test

import (
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// numbered returns the log of a new cluster with number n.
func numbered(t *testing.T, n uint16) *log {
	l := newLog(t, apply.Limits{})
	l.apply(state.Encode(&state.Init{ClusterID: "first", Number: n}))
	return l
}

// newIDs creates a topic, a group and a scheduled record. It returns the ids of partition, incarnation, group and
// record.
func (l *log) newIDs(name string) [4]uint64 {
	part := l.create(name, 1)[0]
	r := l.apply(later(part, name, 0, l.at+1), later(part, name, 0, l.at+1),
		state.Encode(&groupstate.CreateGroup{Name: topic.Name(name), Spec: groupSpec(name), By: "test"}))
	if r[1].Status != apply.StatusDuplicate || r[1].Offset != r[0].Offset || r[1].DueMs != r[0].DueMs {
		l.t.Errorf("scheduled as %+v, repeated as %+v", r[0], r[1])
	}
	p, _ := l.m.View().Partition(part)
	g, _ := l.m.View().Group(topic.Name(name))
	return [4]uint64{uint64(part), uint64(p.Incarnation), uint64(g.ID), uint64(r[0].Offset)}
}

func (l *log) continueFrom(c *state.Checkpoint) {
	l.t.Helper()
	var err error
	if l.m, err = state.Restore(apply.Limits{}, from(encoded(c))); err != nil {
		l.t.Fatal(err)
	}
}

// TestIDsStartAtTheClusterNumber: they continue there after a restart, and skip some after a restore and a recovery.
func TestIDsStartAtTheClusterNumber(t *testing.T) {
	for _, n := range []uint16{1, field.ClusterNumberMax} {
		l, first := numbered(t, n), uint64(n)<<40
		expect := func(name string, topics, others uint64) {
			t.Helper()
			want := [4]uint64{first + topics, first + topics, first + others, first + others}
			if got := l.newIDs(name); got != want {
				t.Errorf("%s: ids %#x, want %#x", name, got, want)
			}
		}

		l.apply(state.Encode(&state.Init{ClusterID: "first", Number: 7})) // only the first one counts
		l.continueFrom(l.m.Checkpoint())
		expect("new", 0, 0)
		l.apply(state.Encode(&state.Recover{From: "first", Cluster: "second"}))
		expect("restored", 256+2, 256+1) // the schedule is a topic, too
		l.apply(state.Encode(&state.Recover{From: "second", Cluster: "third", Node: "n1", Epoch: 1001}))
		l.continueFrom(l.m.Checkpoint())
		expect("recovered", 256_000+3, 256_000+2)
		l.continueFrom(l.m.Checkpoint())
	}
	if state.Check(state.Encode(&state.Init{ClusterID: "x", Number: field.ClusterNumberMax + 1})) == nil {
		t.Error("a number of 13 bits is accepted")
	}
}

// TestForeignIDs: a cluster works with the ids of others, whether they are lower or higher than its own.
func TestForeignIDs(t *testing.T) {
	for _, own := range []uint16{99, 101} {
		l := numbered(t, 100)
		foreign := l.newIDs("foreign")
		l.m.Renumber(own)
		l.continueFrom(l.m.Checkpoint())
		ids := l.newIDs("own")
		for _, id := range ids {
			if id>>40 != uint64(own) {
				t.Errorf("cluster %d gives out id %#x", own, id)
			}
		}

		l.continueFrom(l.m.Checkpoint())
		part := topic.PartitionID(foreign[0])
		for i, r := range l.apply(publish(part, "a", 1, 0, 0, 1), release(topic.Offset(foreign[3])),
			state.Encode(&groupstate.Settle{Group: "foreign", ID: topic.GroupID(foreign[2]), By: "a",
				Items: []groupstate.Settlement{{Op: groupstate.SettleAck, Partition: part, Count: 2}}})) {
			if r.Status != apply.StatusOK {
				t.Errorf("command %d: %+v", i, r)
			}
		}

		l.continueFrom(l.m.Checkpoint())
		v := l.m.View()
		if c, _ := v.Cursor(topic.GroupID(foreign[2]), part); c.AckFloor != 2 {
			t.Errorf("the ack floor is %d", c.AckFloor)
		}
		if v.FutureIncarnation(topic.Incarnation(foreign[1])) || !v.FutureIncarnation(topic.Incarnation(ids[1]+1)) {
			t.Error("only incarnations of this cluster can lie in its future")
		}
	}
}

// TestIDsFromTheFuture: an id that the cluster would give out again is damage.
func TestIDsFromTheFuture(t *testing.T) {
	l := numbered(t, 100)
	l.newIDs("orders")
	l.m.Renumber(100)
	if _, err := state.Restore(apply.Limits{}, from(encoded(l.m.Checkpoint()))); err == nil {
		t.Error("the checkpoint was accepted")
	}
}
