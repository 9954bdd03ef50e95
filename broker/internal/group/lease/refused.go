package lease

import (
	"time"
)

// refusedMax is how many records of one rank may wait after a refusal, before that rank gets no new ones.
const refusedMax = 10_000

// The delay before a record is delivered again after a refusal. It doubles with each further one. These deliveries do
// not count, so nothing else limits the work for a record that always fails. The maximum is short, because only
// the next delivery shows that there is room again.
const (
	refusedDelayMin = 10 * time.Second
	refusedDelayMax = time.Minute
)

// Refuse reports that a limit of the replicated state has refused a settlement. The record is delivered again from the
// time on that Refuse returns.
//
// Only the table knows of such records, so it must bound their number. When they are too many, it keeps delivering
// those that the group has begun, and begins no others.
func (t *Table) Refuse(now time.Time, r Record) (due time.Time) {
	delay := min(max(2*t.refused[r], refusedDelayMin), refusedDelayMax)
	due = now.Add(delay)

	t.delayUncounted(r, due)
	if !t.isRefused(r) {
		t.rankOf(r).refused++
	}
	t.refused[r] = delay
	return due
}

// HasRefusals reports whether a limit has refused the last settlement of any record.
func (t *Table) HasRefusals() bool { return len(t.refused) > 0 }

func (t *Table) isRefused(r Record) bool { return t.refused[r] > 0 }

// forgetRefusal is called when the replicated state has taken a settlement of a record, or no longer has the record.
// Even if that record was never refused, the ack floor may have risen.
func (t *Table) forgetRefusal(r Record) {
	if len(t.refused) == 0 {
		return
	}

	if t.isRefused(r) {
		delete(t.refused, r)
		t.rankOf(r).refused--
	}
	t.wakeFull()
}

// mustNotBegin reports whether the next record of a partition must wait because of refusals. Records that overtake
// withheld ones stop at the first refusal, because it is the overtaking for which their acknowledgements need memory.
func (t *Table) mustNotBegin(u *unread) bool {
	tooMany := u.rank.refused >= refusedMax || len(t.refused) > 0 && (t.LowMemory || t.Withholds())
	if !tooMany {
		return false
	}

	// Settling the oldest record, a retry or a replay makes room. A new table finds the last two only by reading on.
	return u.next != u.cursor.AckFloor && !u.cursor.RedeliversFrom(u.next)
}
