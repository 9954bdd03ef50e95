package lease

import (
	"cmp"
	"time"
)

// waitingRecord is a record that can be delivered from a given time on.
type waitingRecord struct {
	Record
	due      time.Time
	orderKey OrderKey
}

// isDue reports whether the wait is over: its time has come, or the record needs no delivery any more.
func (r *waitingRecord) isDue(now time.Time, src Source) bool {
	if !r.due.After(now) {
		return true
	}
	cursor, _, ok := src(r.Partition)
	return !ok || cursor.Settled(r.Offset)
}

// waitingHeap orders records by due time, then by partition and offset.
type waitingHeap []waitingRecord

// isDueBefore reports whether both heaps have records, and the first of w is due before the first of other.
func (w waitingHeap) isDueBefore(other waitingHeap) bool {
	return len(w) > 0 && len(other) > 0 && w[0].due.Before(other[0].due)
}

func (w waitingHeap) Len() int { return len(w) }
func (w waitingHeap) Less(i, j int) bool {
	return cmp.Or(w[i].due.Compare(w[j].due), w[i].compare(w[j].Record)) < 0
}
func (w waitingHeap) Swap(i, j int) { w[i], w[j] = w[j], w[i] }
func (w *waitingHeap) Push(x any)   { *w = append(*w, x.(waitingRecord)) }
func (w *waitingHeap) Pop() any {
	last := len(*w) - 1
	x := (*w)[last]
	*w = (*w)[:last]
	return x
}

func (r Record) compare(o Record) int {
	return cmp.Or(cmp.Compare(r.Partition, o.Partition), cmp.Compare(r.Offset, o.Offset))
}
