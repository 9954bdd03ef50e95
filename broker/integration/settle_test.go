package integration

import (
	"math"
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
)

// TestSettleRuns: a settlement names consecutive records. The answer lists those that did not count, numbered across
// all settlements.
func TestSettleRuns(t *testing.T) {
	n := brokertest.Start(t, brokertest.Options{Policy: brokertest.PolicyFor("*", "publish, consume, manage",
		`">"], groups: [">"`)})
	r := n.Dial(t, "user")
	if m := r.Request(&protocol.TopicCreate{Name: "orders"}); m.Kind() != protocol.KindTopic {
		t.Fatalf("%#v", m)
	}

	for i := range uint64(8) {
		r.Publish("orders", i, "x")
	}

	if m := r.Request(&protocol.GroupCreate{Name: "billing", Spec: protocol.GroupSpec{Topics: []string{"orders"}},
		Start: protocol.StartEarliest}); m.Kind() != protocol.KindGroup {
		t.Fatalf("%#v", m)
	}

	r.Send(&protocol.Consume{Sub: 1, Group: "billing", Member: [16]byte{1}, Window: 8})
	var runs []protocol.Run // one for each publish
	for len(runs) < 8 {
		runs = append(runs, leaseRuns(t, r)...)
	}

	first := runs[0]
	settle := func(items ...protocol.Settlement) protocol.Message {
		t.Helper()
		for i := range items {
			items[i].Op, items[i].ID = protocol.SettleAck, first.ID
		}
		return r.Request(&protocol.Settle{Sub: 1, Items: items})
	}

	for _, c := range []struct {
		items []protocol.Settlement
		stale []uint64
	}{
		{[]protocol.Settlement{{Offset: 1, Count: 3, Attempt: 1}}, nil},
		// 1 to 3 are settled
		{[]protocol.Settlement{{Offset: 7, Count: 1, Attempt: 1}, {Offset: 0, Count: 6, Attempt: 2}},
			[]uint64{1, 5, 6}},
		{[]protocol.Settlement{{Offset: 0, Count: 8, Attempt: 1}}, nil},
	} {
		if m, ok := settle(c.items...).(*protocol.Settled); !ok || !slices.Equal(m.Stale, c.stale) {
			t.Errorf("%+v: %#v, want %d stale", c.items, m, c.stale)
		}
	}

	group, ok := r.Request(&protocol.GroupGet{Name: "billing"}).(*protocol.ConsumerGroup)
	if !ok || group.Info.Positions[0].AckFloor != 8 {
		t.Errorf("%#v", group)
	}

	for _, items := range [][]protocol.Settlement{{{Attempt: 1}},
		{{Count: protocol.SettledMax, Attempt: 1}, {Count: 1, Attempt: 1}}, {{Count: 1 << 31, Attempt: 1}}} {
		if m := settle(items...); brokertest.Code(m) != protocol.CodeInvalid {
			t.Errorf("%+v: %#v", items, m)
		}
	}
}

// TestSettleNobodyHolds: settling a record that nobody holds changes nothing, whatever the delivery number. Neither
// does claiming a delivery that never happened.
func TestSettleNobodyHolds(t *testing.T) {
	n := brokertest.Start(t, brokertest.Options{Policy: brokertest.PolicyFor("*", "publish, consume, manage",
		`">"], groups: [">"`)})
	r := n.Dial(t, "user")
	if m := r.Request(&protocol.TopicCreate{Name: "orders"}); m.Kind() != protocol.KindTopic {
		t.Fatalf("%#v", m)
	}

	for i := range uint64(4) {
		r.Publish("orders", i, "x")
	}

	if m := r.Request(&protocol.GroupCreate{Name: "billing", Spec: protocol.GroupSpec{Topics: []string{"orders"},
		MaxDeliver: 3}, Start: protocol.StartEarliest}); m.Kind() != protocol.KindGroup {
		t.Fatalf("%#v", m)
	}

	id := r.Request(&protocol.TopicGet{Name: "orders"}).(*protocol.Topic).Info.Offsets[0].ID
	r.Send(&protocol.Consume{Sub: 1, Group: "billing", Member: [16]byte{1}, Window: 1,
		Held: []protocol.HeldRecord{{ID: id, Offset: 3, Attempt: math.MaxUint64}}})
	if first := lease(t, r); first.Offset != 0 || first.Attempt != 1 {
		t.Fatalf("%+v", first)
	}

	for _, attempt := range []uint64{1, 2, math.MaxUint64} {
		for _, op := range []uint8{protocol.SettleAck, protocol.SettleNack, protocol.SettleTerm,
			protocol.SettleExtend} {
			for _, at := range []int64{2, 3} {
				m, ok := r.Request(&protocol.Settle{Sub: 1,
					Items: []protocol.Settlement{{Op: op, ID: id, Offset: at, Count: 1, Attempt: attempt}}}).(*protocol.Settled)
				if !ok || len(m.Stale) != 1 {
					t.Errorf("way %d, delivery %d of record %d: %+v, want it stale", op, attempt, at, m)
				}
			}
		}
	}

	p := r.Request(&protocol.GroupGet{Name: "billing"}).(*protocol.ConsumerGroup).Info.Positions[0]
	if p.Pending != 4 || p.Retries != 0 || p.Parked != 0 {
		t.Errorf("%+v", p)
	}
}
