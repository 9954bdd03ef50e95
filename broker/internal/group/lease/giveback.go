package lease

import (
	"container/heap"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// givenBackMax limits the records of a group that were given back with a delay, and are not yet settled. Only the table
// knows of them, so it must bound their number. See hasUsedShare.
const givenBackMax = 100_000

// givenBackBytes is the memory of such a record: it has an entry in retries, and one in its partition.
const givenBackBytes = 128

// GiveBack ends the lease of a record that never reached its member. The record can be leased again after a delay.
func (t *Table) GiveBack(now time.Time, m Member, r Record, attempt uint64, delay time.Duration) {
	h := t.leaseOf(m, r, attempt)
	if h == nil {
		return
	}

	if delay <= 0 {
		t.Return(r)
		return
	}

	// The record waits among the retries. If such records are many, some are always due, so their time must count. A whole
	// range can come back after one wait, so the charge stops once the retries have had their share.
	if own := t.rankOf(r); own.retryLead < retryLeadMax {
		own.retryLead += now.Sub(h.since)
	}

	t.rememberGiveBack(r)
	t.delayUncounted(r, now.Add(delay))
}

// HurryGivenBack ends the delay of one record that was given back, if there is any.
func (t *Table) HurryGivenBack(now time.Time) {
	if t.givenBack == 0 {
		return
	}

	isGivenBack := func(w waitingRecord) bool {
		p := t.partitions[w.Partition]
		return p != nil && p.givenBack[w.Offset]
	}

	for _, r := range t.ranks {
		if i := slices.IndexFunc(r.late.retries, isGivenBack); i >= 0 {
			if r.late.retries[i].due.After(now) {
				r.late.retries[i].due = now
				heap.Fix(&r.late.retries, i)
			}
			return
		}
	}
}

func (t *Table) rememberGiveBack(r Record) {
	p := t.partitions[r.Partition]
	if p == nil || p.givenBack[r.Offset] {
		return
	}

	if p.givenBack == nil {
		p.givenBack = map[topic.Offset]bool{}
	}
	p.givenBack[r.Offset] = true
	t.givenBack++
}

// forgetGiveBack is called when the replicated state has taken a settlement of a record, or no longer has the record.
func (t *Table) forgetGiveBack(r Record) {
	if t.givenBack == 0 {
		return
	}

	p := t.partitions[r.Partition]
	if p == nil || !p.givenBack[r.Offset] {
		return
	}

	if t.hasTooManyGivenBack(p) {
		t.unblocked++
	}

	delete(p.givenBack, r.Offset)
	t.givenBack--

	// A map does not shrink.
	if len(p.givenBack) == 0 {
		p.givenBack = nil
	}
}

// hasTooManyGivenBack reports whether the new records of a partition must wait until members can get its older ones.
func (t *Table) hasTooManyGivenBack(p *partition) bool {
	// The records can stay for long, so they must leave memory for the leases of the identity's other groups.
	free := min(givenBackMax-t.givenBack, t.SpareBytes/givenBackBytes)

	// After an election, newer records may have used the whole share before the withheld ones had their turn.
	used := len(p.givenBack)
	if p.next < p.termStart {
		used /= 2
	}

	return t.hasUsedShare(used, free)
}

// StoppedAtGivenBack reports whether a Take at the time now has left a partition's new records alone, because too many
// of its older ones were given back.
func (t *Table) StoppedAtGivenBack(now time.Time) bool { return t.givenBackStop.Equal(now) }
