package state_test

import (
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/internal/format"
)

func TestPostponementsAreCountedOnceAndSaved(t *testing.T) {
	l := newLog(t, apply.Limits{OneGroupBytes: 1000})
	l.apply(state.Encode(&state.Init{ClusterID: "first", Number: 1, Version: format.First}))
	id := l.create("a", 1)[0]
	l.apply(publish(id, "p", 1, 0, 0, 100))
	l.want(apply.StatusOK, state.Encode(&groupstate.CreateGroup{Name: "g", Spec: groupSpec("a"), By: "p"}))
	g, _ := l.m.View().Group("g")

	settle := func(op groupstate.SettleOp, delivery uint64, count uint32) *groupstate.SettleAndPostpone {
		item := groupstate.Settlement{Op: op, Partition: id, Count: count, Attempt: delivery}
		return &groupstate.SettleAndPostpone{Group: "g", ID: g.ID,
			Items: []groupstate.Settlement{item}}
	}

	first := settle(groupstate.SettlePostpone, 1, 1)
	if state.Check(state.Encode(&first.Settle)) == nil {
		t.Error("the command of 0.1.0 accepts a postponement")
	}
	if !l.m.View().NeedsUpgrade(state.Encode(first)) {
		t.Error("a cluster of version 1 would propose the command")
	}

	l.apply(state.Encode(&state.FinalizeUpgrade{Version: format.Latest}))
	for _, cmd := range []*groupstate.SettleAndPostpone{
		first,
		first,
		settle(groupstate.SettleRetry, 2, 1),
		settle(groupstate.SettlePostpone, 2, 1), // too late
		settle(groupstate.SettlePostpone, 3, 1),
		settle(groupstate.SettleRetry, 3, 1), // too late
	} {
		l.want(apply.StatusOK, state.Encode(cmd))
	}
	l.want(apply.StatusLimit, state.Encode(settle(groupstate.SettlePostpone, 4, 100)))

	restored, err := state.Restore(apply.Limits{}, from(encoded(l.m.Checkpoint())))
	if err != nil {
		t.Fatal(err)
	}

	cursor, _ := restored.View().Cursor(g.ID, id)
	got := cursor.Attempt(0)
	if got.Postponed != 2 || !got.WasPostponed(3) || cursor.Retries != 1 {
		t.Errorf("got %+v and %d retries, want deliveries 1 and 3 postponed, and 1 retry", got, cursor.Retries)
	}
}
