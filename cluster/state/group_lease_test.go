package state_test

import (
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// detach leases records of partition 1 in group g.
func detach(attempt uint64, offsets ...topic.Offset) []byte {
	c := groupstate.DetachLeases{Group: "g", ID: 1, Holder: groupstate.HolderOf("a")}
	for _, at := range offsets {
		c.Items = append(c.Items, groupstate.Lease{Partition: 1, Offset: at, Attempt: attempt})
	}
	return state.Encode(&c)
}

func TestDetachedLeases(t *testing.T) {
	limits := apply.Limits{OneGroupBytes: 5 * 24}
	l := newLog(t, limits)
	part := l.create("t", 1)[0]
	l.apply(publish(part, "p", 1, 0, 0, 10),
		state.Encode(&groupstate.CreateGroup{Name: "g", Spec: groupSpec("t"), By: "test",
			Starts: []topic.Position{{Partition: part}}}))
	settle := func(op groupstate.SettleOp, at topic.Offset) []byte {
		return state.Encode(&groupstate.Settle{Group: "g", ID: 1,
			Items: []groupstate.Settlement{{Op: op, Partition: part, Offset: at, Count: 1, Attempt: 1}}})
	}

	type offsets = []topic.Offset
	for _, step := range []struct {
		name            string
		cmd             []byte
		leased, stopped offsets
	}{
		{"only records that exist", detach(1, 1, 2, 3, 10), offsets{1, 2, 3}, nil},
		{"ack", settle(groupstate.SettleAck, 2), offsets{1, 3}, nil},
		{"nack", settle(groupstate.SettleRetry, 3), offsets{1}, nil},
		{"deliveries that are over", detach(1, 2, 3), offsets{1}, nil},
		{"limit", detach(1, 4, 5, 6, 7), offsets{1, 4, 5}, offsets{2}},
		{"the ack floor of a full group", detach(1, 0), offsets{0, 1, 4, 5}, nil},
		{"a redelivery in a full group", detach(2, 3), offsets{0, 1, 3, 4, 5}, nil},
		{"retention", state.Encode(&state.Trim{Offsets: []topicstate.LowOffset{{Partition: part, Low: 4}}}),
			offsets{4, 5}, nil},
		{"reset", state.Encode(
			&groupstate.ResetGroup{Name: "g", ID: 1, Starts: []topic.Position{{Partition: part}}}), nil, nil},
		{"from before the reset", detach(1, 4), nil, nil},
	} {
		r := l.apply(step.cmd)[0]
		restored, err := state.Restore(limits, from(encoded(l.m.Checkpoint())))
		if err != nil || !slices.Equal(r.Offsets, step.stopped) {
			t.Fatalf("%s: %+v, %v", step.name, r, err)
		}

		var got offsets
		cur, _ := restored.View().Cursor(1, part)
		for at, h := range cur.DetachedLeases() {
			if h == groupstate.HolderOf("a") {
				got = append(got, at)
			}
		}

		if !slices.Equal(got, step.leased) {
			t.Fatalf("%s: leased are %v, want %v", step.name, got, step.leased)
		}
	}
}

// After a reset nobody can settle an earlier lease, so none may stay, even where the group has not moved.
func TestResetEndsTheLeasesOfAllPartitions(t *testing.T) {
	l := newLog(t, apply.Limits{})
	parts := l.create("t", 2)
	l.apply(publish(parts[0], "p", 1, 0, 0, 10),
		state.Encode(&groupstate.CreateGroup{Name: "g", Spec: groupSpec("t"), By: "test",
			Starts: []topic.Position{{Partition: parts[0]}}}), detach(1, 0))
	l.apply(state.Encode(&groupstate.ResetGroup{Name: "g", ID: 1, Starts: []topic.Position{{Partition: parts[1]}}}))
	cur, _ := l.m.View().Cursor(1, parts[0])
	for at := range cur.DetachedLeases() {
		t.Errorf("record %d is still leased", at)
	}
}
