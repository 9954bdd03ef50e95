package state_test

import (
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// detach leases records of partition 1 in group g.
func detach(attempt uint64, offsets ...topic.Offset) []byte {
	c := state.DetachLeases{Group: "g", ID: 1, Holder: state.HolderOf("a")}
	for _, at := range offsets {
		c.Items = append(c.Items, state.Lease{Partition: 1, Offset: at, Attempt: attempt})
	}
	return state.Encode(&c)
}

func TestDetachedLeases(t *testing.T) {
	limits := state.Limits{OneGroupBytes: 5 * 24}
	l := newLog(t, limits)
	part := l.create("t", 1)[0]
	l.apply(publish(part, "p", 1, 0, 0, 10),
		state.Encode(&state.CreateGroup{Name: "g", Spec: groupSpec("t"), By: "test",
			Starts: []state.Position{{Partition: part}}}))
	settle := func(op state.SettleOp, at topic.Offset) []byte {
		return state.Encode(&state.Settle{Group: "g", ID: 1,
			Items: []state.Settlement{{Op: op, Partition: part, Offset: at, Count: 1, Attempt: 1}}})
	}

	type offsets = []topic.Offset
	for _, step := range []struct {
		name            string
		cmd             []byte
		leased, stopped offsets
	}{
		{"only records that exist", detach(1, 1, 2, 3, 10), offsets{1, 2, 3}, nil},
		{"ack", settle(state.SettleAck, 2), offsets{1, 3}, nil},
		{"nack", settle(state.SettleRetry, 3), offsets{1}, nil},
		{"deliveries that are over", detach(1, 2, 3), offsets{1}, nil},
		{"limit", detach(1, 4, 5, 6, 7), offsets{1, 4, 5}, offsets{2}},
		{"the ack floor of a full group", detach(1, 0), offsets{0, 1, 4, 5}, nil},
		{"a redelivery in a full group", detach(2, 3), offsets{0, 1, 3, 4, 5}, nil},
		{"retention", state.Encode(&state.Trim{Offsets: []state.LowOffset{{Partition: part, Low: 4}}}),
			offsets{4, 5}, nil},
		{"reset", state.Encode(
			&state.ResetGroup{Name: "g", ID: 1, Starts: []state.Position{{Partition: part}}}), nil, nil},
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
			if h == state.HolderOf("a") {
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
	l := newLog(t, state.Limits{})
	parts := l.create("t", 2)
	l.apply(publish(parts[0], "p", 1, 0, 0, 10),
		state.Encode(&state.CreateGroup{Name: "g", Spec: groupSpec("t"), By: "test",
			Starts: []state.Position{{Partition: parts[0]}}}), detach(1, 0))
	l.apply(state.Encode(&state.ResetGroup{Name: "g", ID: 1, Starts: []state.Position{{Partition: parts[1]}}}))
	cur, _ := l.m.View().Cursor(1, parts[0])
	for at := range cur.DetachedLeases() {
		t.Errorf("record %d is still leased", at)
	}
}
