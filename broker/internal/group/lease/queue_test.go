package lease_test

import (
	"slices"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// TestKeyOrderAhead (O-08): if a key has an endless backlog, 100,000 of its records are read ahead, and then no
// more until one is settled. Other partitions go on.
func TestKeyOrderAhead(t *testing.T) {
	now, m := time.UnixMilli(1), lease.Member{1}
	table := lease.NewScanning(time.Minute, 0)
	source := func(topic.PartitionID) (*groupstate.Cursor, topic.Offset, bool) {
		return &groupstate.Cursor{}, 1 << 40, true
	}
	table.SetPartitions([][]topic.PartitionID{{1}, {2}}, source)
	hot := slices.Repeat([]lease.Scanned{{Key: table.OrderKeyOf(1, "", []byte("hot"))}}, 1_000)
	only := func(id topic.PartitionID) func(topic.PartitionID) bool {
		return func(other topic.PartitionID) bool { return other == id }
	}
	looked := 0
	table.Take(now, lease.Taker{Name: m, Room: 1, MayRead: anywhere}, source)

	for r, ok := table.NextUnscanned(source, only(1)); ok; r, ok = table.NextUnscanned(source, only(1)) {
		table.AddScanned(r, hot)
		looked += len(hot)
		if got := table.Take(now, lease.Taker{Name: m, Room: 10, MayRead: only(1)}, source); len(got) > 1 || len(got) == 1 &&
			(got[0].Offset != 0 || got[0].Count != 1) {
			t.Fatalf("behind %d records: %+v", looked, got)
		}
	}

	if looked < 100_000 || looked > 102_000 {
		t.Errorf("%d records were looked at, want 100,000", looked)
	}
	if r, ok := table.NextUnscanned(source, only(2)); !ok || r.Partition != 2 {
		t.Errorf("another partition waits: %+v", r)
	}

	table.Done(lease.Record{Partition: 1}, time.Time{})
	got := table.Take(now, lease.Taker{Name: m, Room: 10, MayRead: only(1)}, source)
	if len(got) != 1 || got[0].Offset != 1 || got[0].Count != 1 {
		t.Errorf("behind the first one: %+v", got)
	}
}

// One record among 10,000 idle partitions costs as many looks at the state as it does in a single partition.
func TestIdlePartitionsCostNothing(t *testing.T) {
	looks := func(partitions int) (n int) {
		table, ends := lease.New(time.Minute, 0), map[topic.PartitionID]topic.Offset{}
		source := func(id topic.PartitionID) (*groupstate.Cursor, topic.Offset, bool) {
			n++
			return &groupstate.Cursor{}, ends[id], true
		}

		var lists [][]topic.PartitionID
		for id := range partitions {
			lists = append(lists, []topic.PartitionID{topic.PartitionID(id)})
		}

		table.SetPartitions(lists, source)
		m := lease.Taker{Room: 10, MayRead: anywhere}
		table.Take(time.Time{}, m, source)
		n, ends[0] = 0, 1
		table.Wake(0)
		if table.Ready(time.Time{}, 10, source) != 1 || len(table.Take(time.Time{}, m, source)) != 1 {
			t.Errorf("the record is not leased")
		}
		return n
	}
	if one, many := looks(1), looks(10_000); one != many {
		t.Errorf("%d looks with one partition, %d with 10,000", one, many)
	}
}
