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
func (t *Table) forgetRefusal(r Record) {
	if _, refused := t.refused[r]; refused {
		delete(t.refused, r)
		t.wakeFull()
	}
}

// mustNotBegin reports whether the next record of a partition must wait because of refusals. Records up to the last
// retry or replay pass, since a new table finds those only by reading on, and settling them makes room.
func (t *Table) mustNotBegin(u *unread) bool {
	tooMany := len(t.refused) >= refusedMax || len(t.refused) > 0 && t.LowMemory
	return tooMany && !u.cursor.RedeliversFrom(u.next)
}
