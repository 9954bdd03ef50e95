package state_test

import (
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// An admin has created the groups of two teams, and the first team rejects jobs until its group is full.
func TestFullGroupAffectsOnlyItself(t *testing.T) {
	l := newLog(t, apply.Limits{GroupBytes: 200_000})
	l.want(apply.StatusOK, finalize)
	part := l.create("t", 1)[0]
	l.apply(publish(part, "p", 1, 0, 0, 10_000))

	ids := map[topic.Name]topic.GroupID{"full": 1, "other": 2}
	for _, name := range []topic.Name{"full", "other"} {
		l.apply(state.Encode(&groupstate.CreateGroup{Name: name, Spec: groupSpec("t"), By: "admin"}))
	}

	settles := func(group topic.Name, op groupstate.SettleOp, at topic.Offset) bool {
		s := groupstate.Settlement{Op: op, Partition: part, Offset: at, Count: 1, Attempt: 1}
		if op == groupstate.SettleDead {
			s.DeadLetter = &groupstate.DeadLetter{Reason: strings.Repeat("x", 500)}
		}
		cmd := &groupstate.Settle{Group: group, ID: ids[group], By: "m", Items: []groupstate.Settlement{s}}
		return l.apply(state.Encode(cmd))[0].Status == apply.StatusOK
	}

	// Retries fill what the larger dead records leave.
	at := topic.Offset(0)
	for _, op := range []groupstate.SettleOp{groupstate.SettleDead, groupstate.SettleRetry} {
		for settles("full", op, at) {
			at++
		}
	}
	if at < 50 || at > 1000 {
		t.Fatalf("the group is full after %d records", at)
	}

	for i := range topic.Offset(200) {
		if !settles("other", groupstate.SettleAck, 2*i+1) || !settles("other", groupstate.SettleRetry, 2*i) {
			t.Fatalf("the other group is refused at its settlement %d", i)
		}
		if !settles("full", groupstate.SettleAck, at+2*i+1) {
			t.Fatalf("the full group is refused its acknowledgement %d", i)
		}
	}
}
