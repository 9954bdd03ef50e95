package state_test

import (
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

func TestSkippedRecordsAreCountedOnceAndForGood(t *testing.T) {
	l := newLog(t, apply.Limits{})
	l.apply(state.Encode(&state.Init{ClusterID: "first", Number: 1, Version: format.First}))
	id := l.create("a", 1)[0]
	l.apply(publish(id, "p", 1, 0, 0, 10))
	l.want(apply.StatusOK, state.Encode(&groupstate.CreateGroup{Name: "g", Spec: groupSpec("a"), By: "p"}))
	g, _ := l.m.View().Group("g")

	// The command of version 1 counts nothing. Record 0 then waits for a replay, and record 3 is settled.
	l.want(apply.StatusOK, state.Encode(&groupstate.Settle{Group: "g", ID: g.ID, Items: []groupstate.Settlement{
		{Op: groupstate.SettleDead, Partition: id, Count: 1, Attempt: 1, DeadLetter: &groupstate.DeadLetter{}},
		{Op: groupstate.SettleAck, Partition: id, Offset: 3, Count: 1, Skipped: groupstate.SkipExpired}}}))
	l.want(apply.StatusOK, state.Encode(&groupstate.ReplayDead{Group: "g", ID: g.ID,
		Items: []groupstate.ReplayItem{{Record: topic.Position{Partition: id}}}}))

	skip := state.Encode(&groupstate.SettleSkipped{Group: "g", ID: g.ID, Items: []groupstate.Settlement{
		{Skipped: groupstate.SkipRemoved, Partition: id, Count: 1},
		{Skipped: groupstate.SkipExpired, Partition: id, Offset: 2, Count: 3},
		{Skipped: groupstate.SkipNone, Partition: id, Offset: 5, Count: 1},
		{Skipped: groupstate.SkipFiltered, Partition: id, Offset: 6, Count: 4}}})
	if !l.m.View().NeedsUpgrade(skip) {
		t.Error("a cluster of version 1 would propose the command")
	}

	l.apply(state.Encode(&state.FinalizeUpgrade{Version: format.Latest}))
	l.want(apply.StatusOK, skip)
	l.want(apply.StatusOK, skip)
	l.want(apply.StatusOK, state.Encode(&groupstate.ResetGroup{Name: "g", ID: g.ID,
		Starts: []topic.Position{{Partition: id}}}))

	restored, err := state.Restore(apply.Limits{}, from(encoded(l.m.Checkpoint())))
	if err != nil {
		t.Fatal(err)
	}

	cursor, _ := restored.View().Cursor(g.ID, id)
	if want := (groupstate.SkipCounts{Expired: 2, Filtered: 4, Removed: 1}); cursor.Skipped != want {
		t.Errorf("got %+v, want %+v", cursor.Skipped, want)
	}
}
