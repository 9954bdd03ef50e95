package lease

import (
	"container/heap"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// sweepEvery is for how long a record that needs no delivery any more can hold up others.
const sweepEvery = 2 * time.Second

// unblock makes a record ready for any member: a replay, or the next record of a key.
func (t *Table) unblock(r Record, mark Mark) {
	heap.Push(&t.next, retry{r, t.now, mark})
	t.unblocked++
}

// Unblocked returns a number that rises when the table finds records that have become ready. Take and Unmarked can find
// them after members have had their turn, so the caller must offer records again if the number has risen.
func (t *Table) Unblocked() uint64 { return t.unblocked }

// NextSweep returns when to call Sweep. Zero means that no failed record holds up another one.
func (t *Table) NextSweep() time.Time {
	if len(t.retries)+len(t.suspects) == 0 || t.queued == 0 && t.maxInFlight != 1 {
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

	cursors := map[topic.PartitionID]*state.Cursor{} // After a trim, src makes a copy for each call.
	forget := func(w retry) bool {
		if cursors[w.Partition] == nil {
			cursors[w.Partition], _, _ = src(w.Partition)
		}
		if c := cursors[w.Partition]; c != nil && !c.Settled(w.Offset) {
			return false
		}

		t.settled(w.Record, w.mark)
		delete(t.former, w.Record)
		return true
	}

	for _, list := range []*waiting{&t.retries, &t.suspects} {
		*list = slices.DeleteFunc(*list, forget)
		heap.Init(list)
	}
}
