package state_test

import (
	"fmt"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// recover begins the next cluster as a restore does, and continues with its checkpoint.
func (l *log) recover(epoch timeline.Epoch) {
	l.t.Helper()
	l.is(l.apply(state.Encode(
		&state.Recover{From: l.m.View().ClusterID(), Cluster: fmt.Sprint("c", l.n), Epoch: epoch}))[0].Status, apply.StatusOK)
	l.restart(apply.Limits{})
}

func TestAncestorsKeepTheEndsOfTheirEpochs(t *testing.T) {
	l := numbered(t, 1)
	a := l.create("a", 1)[0]
	n1 := memberstate.Member{Node: "n1", Peer: "n1:7421", Client: "n1:7420"}
	l.apply(publish(a, "p", 1, 0, 0, 3), state.Encode(&memberstate.SetMember{Member: n1}),
		state.Encode(&memberstate.RemoveMember{Node: "n2"}))
	old := l.m.View()
	l.recover(100)
	b := l.create("b", 1)[0]
	l.apply(publish(a, "p", 2, 0, 0, 2), publish(b, "p", 2, 0, 0, 1))
	l.recover(5) // the clock is wrong
	l.apply(publish(a, "p", 3, 0, 0, 4))
	first := l.m.View().Ancestors()[0]
	if first.Cluster != "first" || first.Index != old.Applied() || first.Chain != old.Chain() ||
		len(first.Members) != 1 || first.Members[0] != n1 {
		t.Errorf("the first ancestor is %+v", first)
	}

	wantEnd := func(id topic.PartitionID, asked timeline.Epoch, want string) {
		t.Helper()
		if got := fmt.Sprint(l.m.View().EndOfEpoch(id, asked)); got != want {
			t.Errorf("epoch %d: got epoch and end %s, want %s", asked, got, want)
		}
	}

	wantEnd(a, 1, "1 3")
	wantEnd(a, 99, "1 3")
	wantEnd(a, 100, "100 5")
	wantEnd(a, 101, "101 9")
	wantEnd(a, 500, "101 9")
	wantEnd(b, 1, "1 0")
	for range 31 {
		l.recover(0)
	}

	wantEnd(a, 99, "99 0") // it is forgotten, so readers begin anew
	wantEnd(a, 100, "100 5")
}

func TestARecoveryDropsTheOffsetsOfOpenTransactions(t *testing.T) {
	l := numbered(t, 1)
	a, p := l.create("a", 1)[0], l.transactional("x", "id")
	l.is(p.init()|p.stage(a, 7), apply.StatusOK)
	l.recover(0)
	l.is(p.end(true), apply.StatusNoProducer)
	l.is(p.init(), apply.StatusFenced)
	g, _ := l.m.View().KafkaGroup("g")
	if o, ok := g.Offset(a); ok || g.Unstable(a) {
		t.Errorf("the group has offset %v; unstable: %v", o, g.Unstable(a))
	}
}

func TestARepeatedScheduleKeepsItsIDInARecovery(t *testing.T) {
	l := numbered(t, 1)
	cmd := later(l.create("a", 1)[0], "a", 0, l.at+1)
	first := l.apply(cmd)[0]
	l.recover(100)
	if r := l.apply(cmd)[0]; r.Status != apply.StatusDuplicate || r.Offset != first.Offset {
		t.Errorf("scheduled as %+v, repeated as %+v", first, r)
	}
}

func TestProducersMaySkipTheLostTailOnce(t *testing.T) {
	l := numbered(t, 1)
	a, empty := l.create("a", 1)[0], l.create("empty", 1)[0]
	l.apply(produce(a, true, 0, 1), produce(a, true, 2, 1))
	l.recover(0)
	for _, c := range []struct {
		name   string
		cmd    []byte
		status apply.Status
	}{
		{"a repeat of a batch that has survived", produce(a, true, 2, 1), apply.StatusDuplicate},
		{"back, but no repeat", produce(a, true, 1, 1), apply.StatusSequence},
		{"behind a batch that may come", produce(a, false, 52, 1), apply.StatusSequence},
		{"after the lost batches", produce(a, true, 50, 1), apply.StatusOK},
		{"its repeat", produce(a, true, 50, 1), apply.StatusDuplicate},
		{"a second gap", produce(a, true, 60, 1), apply.StatusSequence},
		{"all its batches are lost", produce(empty, true, 50, 1), apply.StatusOK},
	} {
		if r := l.apply(c.cmd)[0]; r.Status != c.status {
			t.Fatalf("%s: %+v", c.name, r)
		}
		l.restart(apply.Limits{})
	}
}
