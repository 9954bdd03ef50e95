package state_test

import (
	"testing"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// BenchmarkSettle applies a settlement of 100 records of a group, each after a gap that the next one closes.
func BenchmarkSettle(b *testing.B) {
	const run = 100
	l := newLog(b, apply.Limits{})
	part := l.create("t", 1)[0]
	l.apply(state.Encode(&groupstate.CreateGroup{Name: "g", Spec: groupSpec("t"), By: "test"}))
	published, at := uint64(0), topic.Offset(0)
	b.ReportAllocs()

	for b.Loop() {
		if uint64(at)+2*run > published {
			b.StopTimer()
			l.apply(publish(part, "p", 1, 0, published, 60_000))
			published += 60_000
			b.StartTimer()
		}

		l.apply(state.Encode(&groupstate.Settle{Group: "g", ID: 1, Items: []groupstate.Settlement{
			{Op: groupstate.SettleAck, Partition: part, Offset: at + run/2, Count: run / 2},
			{Op: groupstate.SettleAck, Partition: part, Offset: at, Count: run / 2}}}))
		at += run
	}

	if c, _ := l.m.View().Cursor(1, part); c.AckFloor != at {
		b.Fatalf("the floor is %d, want %d", c.AckFloor, at)
	}
}
