package state_test

import (
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

func TestAReleaseMarksAStartedRecordFromVersion4(t *testing.T) {
	l := newLog(t, apply.Limits{})
	l.apply(state.Encode(&state.Init{ClusterID: "first", Number: 1, Version: 3}))
	id := l.create("a", 1)[0]
	l.apply(publish(id, "p", 1, 0, 0, 10))
	l.want(apply.StatusOK, state.Encode(&groupstate.CreateGroup{Name: "g", Spec: groupSpec("a"), By: "p"}))
	g, _ := l.m.View().Group("g")

	settle := func(op groupstate.SettleOp, at topic.Offset, attempt uint64) {
		item := groupstate.Settlement{Op: op, Partition: id, Offset: at, Count: 1, Attempt: attempt}
		l.want(apply.StatusOK, state.Encode(&groupstate.Settle{Group: "g", ID: g.ID, Items: []groupstate.Settlement{item}}))
	}

	settle(groupstate.SettleRelease, 0, 1) // before the upgrade
	l.apply(state.Encode(&state.FinalizeUpgrade{Version: format.Latest}))
	settle(groupstate.SettleRelease, 1, 0) // never started
	settle(groupstate.SettleRelease, 2, 1)
	settle(groupstate.SettleRelease, 3, 1)
	settle(groupstate.SettleAck, 3, 0)
	settle(groupstate.SettleRelease, 3, 1) // too late

	restored, err := state.Restore(apply.Limits{}, from(encoded(l.m.Checkpoint())))
	if err != nil {
		t.Fatal(err)
	}

	cursor, _ := restored.View().Cursor(g.ID, id)
	for at := range topic.Offset(4) {
		if got, want := cursor.Redelivered(at), at == 2; got != want {
			t.Errorf("record %d is exempt from its TTL: got %t, want %t", at, got, want)
		}
	}
	if got := cursor.Attempt(2).Count; got != 0 {
		t.Errorf("the release has used up %d attempts, want 0", got)
	}
}
