package state_test

import (
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/internal/format"
)

func TestPostponementsAreCountedOnceAndSaved(t *testing.T) {
	l := newLog(t, state.Limits{OneGroupBytes: 1000})
	l.apply(state.Encode(&state.Init{ClusterID: "first", Number: 1, Version: format.First}))
	id := l.create("a", 1)[0]
	l.apply(publish(id, "p", 1, 0, 0, 100))
	l.want(state.StatusOK, state.Encode(&state.CreateGroup{Name: "g", Spec: groupSpec("a"), By: "p"}))
	g, _ := l.m.View().Group("g")

	settle := func(op state.SettleOp, delivery uint64, count uint32) *state.SettleAndPostpone {
		item := state.Settlement{Op: op, Partition: id, Count: count, Attempt: delivery}
		return &state.SettleAndPostpone{Settle: state.Settle{Group: "g", ID: g.ID, Items: []state.Settlement{item}}}
	}

	first := settle(state.SettlePostpone, 1, 1)
	if state.Check(state.Encode(&first.Settle)) == nil {
		t.Error("the command of 0.1.0 accepts a postponement")
	}
	if !l.m.View().NeedsUpgrade(state.Encode(first)) {
		t.Error("a cluster of version 1 would propose the command")
	}

	l.apply(state.Encode(&state.FinalizeUpgrade{Version: format.Latest}))
	for _, cmd := range []*state.SettleAndPostpone{
		first,
		first,
		settle(state.SettleRetry, 2, 1),
		settle(state.SettlePostpone, 2, 1), // too late
		settle(state.SettlePostpone, 3, 1),
		settle(state.SettleRetry, 3, 1), // too late
	} {
		l.want(state.StatusOK, state.Encode(cmd))
	}
	l.want(state.StatusLimit, state.Encode(settle(state.SettlePostpone, 4, 100)))

	restored, err := state.Restore(state.Limits{}, from(encoded(l.m.Checkpoint())))
	if err != nil {
		t.Fatal(err)
	}

	cursor, _ := restored.View().Cursor(g.ID, id)
	got := cursor.Attempt(0)
	if got.Postponed != 2 || !got.WasPostponed(3) || cursor.Retries != 1 {
		t.Errorf("got %+v and %d retries, want deliveries 1 and 3 postponed, and 1 retry", got, cursor.Retries)
	}
}
