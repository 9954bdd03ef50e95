package lease

import (
	"container/heap"
	"slices"
	"time"
)

// LeaseAt returns the lease of a record, also one that is settling.
func (t *Table) LeaseAt(r Record) (_ Lease, ok bool) {
	h := t.heldAt(r)
	if h == nil {
		return Lease{}, false
	}
	return Lease{r, h.holder.name, h.attempt, h.since, h.started}, true
}

// Seize leases records to an operator, whatever they wait for, so that no worker gets them while the operator's
// settlement is proposed. The records are settling, and nobody may hold them yet. attempts has the number of each
// record's delivery.
func (t *Table) Seize(now time.Time, operator Member, attempts map[Record]uint64) {
	t.now = now
	for r, attempt := range attempts {
		t.Register(now, operator, r, attempt, true)
		h := t.heldAt(r)
		t.setSettling(h, true)
		h.answered = true
	}

	// An entry that stayed in a heap would hold up the record's key until its old due time.
	var seized []waitingRecord
	for w := range t.heaps() {
		*w = slices.DeleteFunc(*w, func(waiting waitingRecord) bool {
			_, isSeized := attempts[waiting.Record]
			if isSeized {
				seized = append(seized, waiting)
			}
			return isSeized
		})
		heap.Init(w)
	}

	// This can add to the heaps, so it waits until they are whole again.
	for _, waiting := range seized {
		t.setKey(waiting.Record, waiting.orderKey)
	}
}
