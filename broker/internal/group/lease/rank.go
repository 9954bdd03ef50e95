package lease

import (
	"container/heap"
	"iter"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// rank has the records that wait for a delivery in the partitions of one priority. A table without priorities has one
// rank.
type rank struct {
	index int // its place in Table.ranks; 0 is the highest

	ready partitionList // partitions that may have new records

	next  waitingHeap // records that have not failed: returned, replayed, or now first in the queue of their key
	early retryQueue  // retries that go before all lower ranks
	late  retryQueue  // retries that share the time with the lower ranks

	finishedAt time.Time     // when its last delivery has ended
	retryLead  time.Duration // see retryLeadMax
	refused    int           // how many records of Table.refused are of this rank
}

// heaps returns the rank's waiting records.
func (r *rank) heaps() [5]*waitingHeap {
	return [5]*waitingHeap{&r.next, &r.early.retries, &r.early.suspects, &r.late.retries, &r.late.suspects}
}

// heaps yields the waiting records of all ranks.
func (t *Table) heaps() iter.Seq[*waitingHeap] {
	return func(yield func(*waitingHeap) bool) {
		for _, r := range t.ranks {
			for _, waiting := range r.heaps() {
				if !yield(waiting) {
					return
				}
			}
		}
	}
}

// countWaiting returns how many records of each kind wait, over all ranks.
func (t *Table) countWaiting() (next, retries, suspects int) {
	for _, r := range t.ranks {
		ownRetries, ownSuspects := r.countRetries()
		next += len(r.next)
		retries += ownRetries
		suspects += ownSuspects
	}
	return next, retries, suspects
}

func (t *Table) lowestRank() *rank { return t.ranks[len(t.ranks)-1] }

// rankOf returns the rank of a record. Register can lease a record before the table knows its partition.
func (t *Table) rankOf(r Record) *rank {
	if len(t.ranks) == 1 {
		return t.ranks[0]
	}
	if p := t.partitions[r.Partition]; p != nil {
		return p.rank
	}
	return t.lowestRank()
}

// SetRanks divides the partitions into count ranks. rankOf returns a number below count, and 0 for the highest rank.
// Records that wait move with their partition. SetPartitions puts new partitions into the lowest rank, so call this
// after it.
func (t *Table) SetRanks(count int, rankOf func(topic.PartitionID) int) {
	old := t.ranks
	t.ranks = make([]*rank, count)
	for i := range t.ranks {
		t.ranks[i] = &rank{index: i}

		// Otherwise each new partition would give the retries a new share.
		if count == len(old) {
			t.ranks[i].retryLead = old[i].retryLead
			t.ranks[i].finishedAt = old[i].finishedAt
		}
	}

	for _, p := range t.partitions {
		p.rank = t.ranks[rankOf(p.id)]
	}

	for _, from := range old {
		for len(from.ready) > 0 {
			from.ready[0].makeReady()
		}

		for kind, waiting := range from.heaps() {
			for _, w := range *waiting {
				heap.Push(t.rankOf(w.Record).heaps()[kind], w)
			}
		}
	}

	for r := range t.refused {
		t.rankOf(r).refused++
	}
	t.wakeFull()
}

// BusyRanks returns the bit 1<<rank for each rank that has a lease, or has had a delivery end after the given time.
func (t *Table) BusyRanks(since time.Time) (ranks uint64) {
	for _, r := range t.ranks {
		if r.finishedAt.After(since) {
			ranks |= 1 << r.index
		}
	}

	for at := range t.held.All() {
		ranks |= 1 << t.rankOf(recordAt(at)).index
	}
	return ranks
}

// worksOnlyAbove reports whether all records that the member works on have a higher rank than r.
func (t *takeCall) worksOnlyAbove(r *rank) bool {
	if r.index == 0 {
		return false
	}

	for at, h := range t.held.All() {
		if h.holder == t.holder && !h.settling && t.rankOf(recordAt(at)).index >= r.index {
			return false
		}
	}
	return true
}

// holdsUpLowerRanks reports whether the lower ranks must wait until a partition that needs a scan has had it. Its
// records may turn out to be ready, and then they come first.
func (t *Table) holdsUpLowerRanks(p *partition, mayRead func(topic.PartitionID) bool) bool {
	return p.rank != t.lowestRank() && t.canScan(p, mayRead)
}

func (t *Table) canScan(p *partition, mayRead func(topic.PartitionID) bool) bool {
	return (t.ScanWaits == nil || !t.ScanWaits(p.id)) && mayRead(p.id)
}

// awaitsScan reports whether a scan in this rank holds up the lower ones, for a member that may read these partitions.
func (t *Table) awaitsScan(r *rank, mayRead func(topic.PartitionID) bool) bool {
	if r == t.lowestRank() {
		return false
	}
	return slices.ContainsFunc(t.unscanned, func(p *partition) bool {
		return p.rank == r && t.holdsUpLowerRanks(p, mayRead)
	})
}

// preferUrgentScan moves the partition of the highest rank that can be scanned now to the front of the unscanned ones.
func (t *Table) preferUrgentScan(mayRead func(topic.PartitionID) bool) {
	if len(t.ranks) == 1 {
		return
	}

	best := -1
	for i, p := range t.unscanned {
		isHigher := best < 0 || p.rank.index < t.unscanned[best].rank.index
		if isHigher && t.canScan(p, mayRead) {
			best = i
		}
	}

	if best > 0 {
		p := t.unscanned[best]
		copy(t.unscanned[1:], t.unscanned[:best])
		t.unscanned[0] = p
	}
}
