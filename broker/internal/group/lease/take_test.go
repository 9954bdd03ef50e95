package lease_test

import (
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// With one record in flight, new records wait for a retry. If retention deletes it, the next Take must go on, because
// nothing may cause another one.
func TestDeletedRetryDoesNotDelayNewRecords(t *testing.T) {
	cursor := &groupstate.Cursor{}
	source := func(topic.PartitionID) (*groupstate.Cursor, topic.Offset, bool) { return cursor, 2, true }
	member := lease.Taker{Name: lease.Member{1}, Room: 1, MayRead: func(topic.PartitionID) bool { return true }}
	table := lease.New(ackWait, 1)
	table.SetPartitions([][]topic.PartitionID{{1}}, source)
	table.Wake(1)

	// The member spends so long on the first record that new ones would have their turn.
	now := time.Unix(1000, 0)
	first := table.Take(now, member, source)[0].Record
	now = now.Add(5 * time.Second)
	table.Crash(now, member.Name)
	table.Done(first, now)
	cursor.AckFloor = 1

	got := table.Take(now, member, source)
	if len(got) != 1 || got[0].Offset != 1 {
		t.Errorf("got %+v, want the record at offset 1", got)
	}
}

func TestRecordsAreDeliveredAloneOnlyAfterTheSecondCrash(t *testing.T) {
	for maxDeliver, want := range map[uint64][2]bool{0: {false, true}, 3: {false, true}, 2: {true, true}} {
		for i, wantSuspect := range want {
			table := lease.New(ackWait, 0)
			table.MaxDeliver = maxDeliver

			now := time.Unix(1000, 0)
			for offset := range topic.Offset(2) {
				table.Register(now, lease.Member{1}, lease.Record{Partition: 1, Offset: offset}, uint64(i+1), true)
			}

			ended := table.Crash(now, lease.Member{1})
			if len(ended) != 2 || ended[0].Suspect != wantSuspect {
				t.Errorf("delivery %d of %d: got %+v, want suspects: %t", i+1, maxDeliver, ended, wantSuspect)
			}
		}
	}
}

// The state does not count a delivery whose settlement it refuses, so each one looks like the record's first.
func TestRefusedRecordsDoNotStarveNewOnes(t *testing.T) {
	const refused = 15
	source := func(topic.PartitionID) (*groupstate.Cursor, topic.Offset, bool) {
		return &groupstate.Cursor{}, refused + 1, true
	}
	member := lease.Taker{Name: lease.Member{1}, Room: refused, MayRead: anywhere}
	table := lease.New(ackWait, 0)
	table.SetPartitions([][]topic.PartitionID{{1}}, source)

	now := time.Unix(1000, 0)
	die := func(offset topic.Offset) {
		r := lease.Record{Partition: 1, Offset: offset}
		now = now.Add(time.Second)
		table.Settle(now, member.Name, r, 1, &groupstate.Cursor{})
		table.Refuse(now, r)
	}

	table.Take(now, member, source)
	for offset := range topic.Offset(refused) {
		die(offset)
	}

	// The member gets them all again. It runs one, and a recall takes the others out of its buffer.
	now = now.Add(time.Minute)
	table.Take(now, member, source)
	die(0)
	table.Reconcile(member.Name, func(lease.Record, uint64) bool { return false }, true, time.Time{})

	member.Room = 1
	if got := table.Take(now, member, source); len(got) != 1 || got[0].Offset != refused {
		t.Errorf("got %+v, want the new record at offset %d", got, refused)
	}
}

func TestRecalledRetriesDoNotStarveNewRecords(t *testing.T) {
	const failed = 15
	source := func(topic.PartitionID) (*groupstate.Cursor, topic.Offset, bool) {
		return &groupstate.Cursor{}, failed + 1, true
	}
	member := lease.Taker{Name: lease.Member{1}, Room: 1, MayRead: anywhere}
	table := lease.New(ackWait, 0)
	table.SetPartitions([][]topic.PartitionID{{1}}, source)

	now := time.Unix(1000, 0)
	for range failed {
		r := table.Take(now, member, source)[0].Record
		table.Done(r, now)
		table.Register(now, member.Name, r, 2, true) // The member reports its second delivery.
	}

	// The first retry uses up the share of all, and a recall takes the others out of the member's buffer.
	now = now.Add(time.Second)
	table.Settle(now, member.Name, lease.Record{Partition: 1}, 2, &groupstate.Cursor{})
	table.Reconcile(member.Name, func(lease.Record, uint64) bool { return false }, true, time.Time{})

	if got := table.Take(now, member, source); len(got) != 1 || got[0].Offset != failed {
		t.Errorf("got %+v, want the new record at offset %d", got, failed)
	}
}
