package lease_test

import (
	"slices"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// TestKeyOrderAhead (O-08): if a key has an endless backlog, its share of 100,000 records is read ahead, and then no
// more until one is settled. Other partitions go on.
func TestKeyOrderAhead(t *testing.T) {
	now, m := time.UnixMilli(1), lease.Member{1}
	table := lease.NewMarked(time.Minute, 0)
	source := func(topic.PartitionID) (*state.Cursor, topic.Offset, bool) { return &state.Cursor{}, 1 << 40, true }
	table.SetParts([]topic.PartitionID{1, 2}, source)
	hot := slices.Repeat([]lease.Mark{table.KeyMark([]byte("hot"))}, 1_000)
	only := func(id topic.PartitionID) func(topic.PartitionID) bool {
		return func(other topic.PartitionID) bool { return other == id }
	}
	looked := 0
	for r, ok := table.Unmarked(source, only(1)); ok; r, ok = table.Unmarked(source, only(1)) {
		table.Learn(r, hot)
		looked += len(hot)
		if got := table.Take(now, m, 10, source, only(1)); len(got) > 1 || len(got) == 1 &&
			(got[0].Offset != 0 || got[0].Count != 1) {
			t.Fatalf("behind %d records: %+v", looked, got)
		}
	}
	if looked < 50_000 || looked > 52_000 {
		t.Errorf("%d records were looked at, want 50,000", looked)
	}
	if r, ok := table.Unmarked(source, only(2)); !ok || r.Partition != 2 {
		t.Errorf("another partition waits: %+v", r)
	}
	table.Done(lease.Record{Partition: 1}, time.Time{})
	if got := table.Take(now, m, 10, source, only(1)); len(got) != 1 || got[0].Offset != 1 || got[0].Count != 1 {
		t.Errorf("behind the first one: %+v", got)
	}
}
