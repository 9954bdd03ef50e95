package lease

import (
	"container/heap"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// sweepEvery is the interval of Sweep. It limits how long a deleted record can hold up others.
const sweepEvery = 2 * time.Second

// unblock makes a record ready for any member: a replay, or the next record of a key.
func (t *Table) unblock(r Record, orderKey OrderKey) {
	heap.Push(&t.rankOf(r).next, waitingRecord{r, t.now, orderKey})
	t.unblocked++
}

// Unblocked returns a number that rises when the table finds records that have become ready. Take and NextUnscanned can
// find them after members have had their turn, so the caller must offer records again if the number has risen.
func (t *Table) Unblocked() uint64 { return t.unblocked }

// NextSweep returns when to call Sweep. Zero means that no failed record holds up another one.
func (t *Table) NextSweep() time.Time {
	// A failed record holds up others only through the queue of its key, or in strict order.
	_, retries, suspects := t.countWaiting()
	if retries+suspects == 0 || t.queued == 0 && t.maxInFlight != 1 {
		return time.Time{}
	}
	return t.sweepAt
}

// Sweep forgets failed records that were settled during their delay, so that the records behind them need not wait for
// its end. Retention and purges settle records without telling the table. Sweep does nothing before NextSweep.
func (t *Table) Sweep(now time.Time, src Source) {
	if now.Before(t.sweepAt) {
		return
	}

	t.now = now
	t.sweepAt = now.Add(sweepEvery)
	if t.NextSweep().IsZero() {
		return
	}

	cursors := map[topic.PartitionID]*groupstate.Cursor{} // After a trim, src makes a copy for each call.
	forget := func(w waitingRecord) bool {
		if cursors[w.Partition] == nil {
			cursors[w.Partition], _, _ = src(w.Partition)
		}
		if cursor := cursors[w.Partition]; cursor != nil && !cursor.Settled(w.Offset) {
			return false
		}

		t.unblockNextOfKey(w.Record, w.orderKey)
		delete(t.lastDelivery, w.Record)
		t.forgetRefusal(w.Record)
		t.forgetGiveBack(w.Record)
		return true
	}

	for _, r := range t.ranks {
		for _, list := range []*waitingHeap{&r.early.retries, &r.early.suspects, &r.late.retries, &r.late.suspects} {
			*list = slices.DeleteFunc(*list, forget)
			heap.Init(list)
		}
	}
}
