package state_test

import (
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/internal/format"
)

func TestSkippedRecordsAreCountedOnceAndForGood(t *testing.T) {
	l := newLog(t, state.Limits{})
	l.apply(state.Encode(&state.Init{ClusterID: "first", Number: 1, Version: format.First}))
	id := l.create("a", 1)[0]
	l.apply(publish(id, "p", 1, 0, 0, 10))
	l.want(state.StatusOK, state.Encode(&state.CreateGroup{Name: "g", Spec: groupSpec("a"), By: "p"}))
	g, _ := l.m.View().Group("g")

	// The command of version 1 counts nothing. Record 0 then waits for a replay, and record 3 is settled.
	l.want(state.StatusOK, state.Encode(&state.Settle{Group: "g", ID: g.ID, Items: []state.Settlement{
		{Op: state.SettleDead, Partition: id, Count: 1, Attempt: 1, DeadLetter: &state.DeadLetter{}},
		{Op: state.SettleAck, Partition: id, Offset: 3, Count: 1, Skipped: state.SkipExpired}}}))
	l.want(state.StatusOK, state.Encode(&state.ReplayDead{Group: "g", ID: g.ID,
		Items: []state.ReplayItem{{Record: state.Position{Partition: id}}}}))

	skip := state.Encode(&state.SettleSkipped{Group: "g", ID: g.ID, Items: []state.Settlement{
		{Skipped: state.SkipRemoved, Partition: id, Count: 1},
		{Skipped: state.SkipExpired, Partition: id, Offset: 2, Count: 3},
		{Skipped: state.SkipNone, Partition: id, Offset: 5, Count: 1},
		{Skipped: state.SkipFiltered, Partition: id, Offset: 6, Count: 4}}})
	if !l.m.View().NeedsUpgrade(skip) {
		t.Error("a cluster of version 1 would propose the command")
	}

	l.apply(state.Encode(&state.FinalizeUpgrade{Version: format.Latest}))
	l.want(state.StatusOK, skip)
	l.want(state.StatusOK, skip)
	l.want(state.StatusOK, state.Encode(&state.ResetGroup{Name: "g", ID: g.ID,
		Starts: []state.Position{{Partition: id}}}))

	restored, err := state.Restore(state.Limits{}, from(encoded(l.m.Checkpoint())))
	if err != nil {
		t.Fatal(err)
	}

	cursor, _ := restored.View().Cursor(g.ID, id)
	if want := (state.SkipCounts{Expired: 2, Filtered: 4, Removed: 1}); cursor.Skipped != want {
		t.Errorf("got %+v, want %+v", cursor.Skipped, want)
	}
}
