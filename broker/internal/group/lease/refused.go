package lease

import (
	"time"
)

// refusedMax is how many records may wait after a refusal, before the group gets no new ones.
const refusedMax = 10_000

// Refuse reports that a limit of the replicated state has refused a settlement. The record is delivered again from due
// on.
//
// Only the table knows of such records, so it must bound their number. When they are too many, it keeps delivering
// those that the group has begun, and begins no others.
func (t *Table) Refuse(r Record, due time.Time) {
	t.Done(r, due)
	t.refused[r] = struct{}{}
}

// forgetRefusal is called when the replicated state has taken a settlement of a record, or no longer has the record.
// Even if that record was never refused, the ack floor may have risen.
func (t *Table) forgetRefusal(r Record) {
	if len(t.refused) > 0 {
		delete(t.refused, r)
		t.wakeFull()
	}
}

// mustNotBegin reports whether the next record of a partition must wait because of refusals. Records that overtake
// withheld ones stop at the first refusal, because it is the overtaking for which their acknowledgements need memory.
func (t *Table) mustNotBegin(u *unread) bool {
	tooMany := len(t.refused) >= refusedMax || len(t.refused) > 0 && (t.LowMemory || t.Withholds())
	if !tooMany {
		return false
	}

	// Settling the oldest record, a retry or a replay makes room. A new table finds the last two only by reading on.
	return u.next != u.cursor.AckFloor && !u.cursor.RedeliversFrom(u.next)
}
