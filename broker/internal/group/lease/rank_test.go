package lease_test

import (
	"slices"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const urgent, bulk topic.PartitionID = 1, 2

// rankUrgentFirst gives a table the two partitions.
func rankUrgentFirst(table *lease.Table, source lease.Source) {
	table.SetPartitions([][]topic.PartitionID{{bulk}, {urgent}}, source)
	table.SetRanks(2, func(id topic.PartitionID) int { return int(id - urgent) })
}

// unsettledUpTo is a source whose partitions end where the map says, also after it has changed.
func unsettledUpTo(ends map[topic.PartitionID]topic.Offset) lease.Source {
	return func(id topic.PartitionID) (*groupstate.Cursor, topic.Offset, bool) {
		return &groupstate.Cursor{}, ends[id], true
	}
}

// withDoomedMember returns a table with ranks, in which a member holds two records. crash turns them into suspects that
// have one delivery left.
func withDoomedMember(now time.Time, source lease.Source) (table *lease.Table, crash func()) {
	table = lease.New(ackWait, 0)
	table.MaxDeliver = 1
	rankUrgentFirst(table, source)

	doomed := lease.Taker{Name: lease.Member{1}, Room: 2, MayRead: anywhere, Buffers: true}
	table.Take(now, doomed, source)

	return table, func() {
		for _, ended := range table.Crash(now, doomed.Name) {
			table.Done(ended.Record, now)
		}
	}
}

func TestRefusalsStopOnlyTheirOwnRank(t *testing.T) {
	const refusedMax = 10_000
	ends := map[topic.PartitionID]topic.Offset{bulk: 2 * refusedMax}
	source := unsettledUpTo(ends)
	table := lease.New(ackWait, 0)
	rankUrgentFirst(table, source)

	now := time.Unix(1000, 0)
	member := lease.Taker{Name: lease.Member{1}, Room: refusedMax, MayRead: anywhere}
	table.Take(now, member, source)
	for offset := range topic.Offset(refusedMax) {
		table.Refuse(now, lease.Record{Partition: bulk, Offset: offset})
	}

	ends[urgent] = 5
	table.Wake(urgent)
	if got := table.Take(now, member, source); len(got) != 1 || got[0].Partition != urgent || got[0].Count != 5 {
		t.Errorf("got %+v, want only the 5 urgent records", got)
	}
}

func TestLowerRanksWaitForAScanUnlessItIsStuck(t *testing.T) {
	ends := map[topic.PartitionID]topic.Offset{bulk: 10}
	source := unsettledUpTo(ends)
	table := lease.NewScanning(ackWait, 0)
	rankUrgentFirst(table, source)

	now := time.Unix(1000, 0)
	member := lease.Taker{Name: lease.Member{1}, Room: 1, MayRead: anywhere}
	table.Take(now, member, source)

	// The urgent partition needs its scan later than the other, but gets it first.
	ends[urgent] = 1
	table.Wake(urgent)
	table.Take(now, member, source)
	if r, _ := table.NextUnscanned(source, anywhere); r.Partition != urgent {
		t.Errorf("the next scan is of partition %d, want the urgent one", r.Partition)
	}

	table.AddScanned(lease.Record{Partition: bulk}, []lease.Scanned{{Key: lease.Unordered}})
	if got := table.Take(now, member, source); len(got) > 0 {
		t.Errorf("got %+v before the urgent partition was scanned", got)
	}

	table.ScanWaits = func(id topic.PartitionID) bool { return id == urgent }
	if got := table.Take(now, member, source); len(got) != 1 || got[0].Partition != bulk {
		t.Errorf("got %+v while the urgent partition cannot be read, want the other record", got)
	}
}

func TestLowerRanksDoNotOvertakeAfterAnElection(t *testing.T) {
	source := func(topic.PartitionID) (*groupstate.Cursor, topic.Offset, bool) { return &groupstate.Cursor{}, 2, true }
	table := lease.New(ackWait, 0)
	table.Withhold(func(topic.PartitionID) topic.Offset { return 1 })
	rankUrgentFirst(table, source)

	member := lease.Taker{Name: lease.Member{1}, Room: 4, MayRead: anywhere}
	want := lease.Record{Partition: urgent, Offset: 1}
	if got := table.Take(time.Unix(1000, 0), member, source); len(got) != 1 || got[0].Record != want {
		t.Errorf("got %+v, want only the new urgent record", got)
	}
}

// The last delivery of a suspect waits until its member holds nothing. That never happens while urgent jobs overlap.
func TestASuspectDrainsNoMemberThatWorksOnHigherRanks(t *testing.T) {
	ends := map[topic.PartitionID]topic.Offset{bulk: 2}
	source := unsettledUpTo(ends)
	now := time.Unix(1000, 0)
	table, crash := withDoomedMember(now, source)
	crash()

	ends[urgent], ends[bulk] = 1, 5
	table.Wake(urgent)
	table.Wake(bulk)
	member := lease.Taker{Name: lease.Member{2}, Room: 8, MayRead: anywhere, Drains: true}
	want := []lease.Range{{Record: lease.Record{Partition: urgent}, Count: 1, Attempt: 1},
		{Record: lease.Record{Partition: bulk, Offset: 2}, Count: 3, Attempt: 1}}
	if got := table.Take(now, member, source); !slices.Equal(got, want) {
		t.Fatalf("got %+v, want the urgent record and the new ones of the lower rank", got)
	}

	// Once the urgent job is over, the member is drained.
	table.Done(want[0].Record, time.Time{})
	ends[bulk]++
	table.Wake(bulk)
	if got := table.Take(now, member, source); len(got) > 0 {
		t.Errorf("got %+v while a suspect waits for the member", got)
	}
}

// If each urgent job let the member fill up from the lower rank, it would never become empty.
func TestAnUrgentJobDoesNotEndTheDrainingForASuspect(t *testing.T) {
	ends := map[topic.PartitionID]topic.Offset{bulk: 2}
	source := unsettledUpTo(ends)
	now := time.Unix(1000, 0)
	table, crash := withDoomedMember(now, source)

	ends[bulk]++
	table.Wake(bulk)
	member := lease.Taker{Name: lease.Member{2}, Room: 8, MayRead: anywhere, Drains: true}
	table.Take(now, member, source)
	crash()

	ends[urgent], ends[bulk] = 1, 10
	table.Wake(urgent)
	table.Wake(bulk)
	want := []lease.Range{{Record: lease.Record{Partition: urgent}, Count: 1, Attempt: 1}}
	if got := table.Take(now, member, source); !slices.Equal(got, want) {
		t.Errorf("got %+v, want only the urgent record", got)
	}
}
