package lease

import (
	"hash/maphash"
	"slices"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Mark is the result of checking a record before it is leased: its key, Free or Skipped.
type Mark uint64

// Marks of records without an order.
const (
	unknown Mark = iota // the record was leased before it was checked
	Free                // no key: it need not wait for other records
	Skipped             // no member gets it

	keyMark Mark = 1 << 2 // is set in the marks of keys, and nothing below is one
)

// Marked is a record that was checked.
type Marked struct {
	Mark Mark
	Rank int64 // among partitions that are read together, the lowest comes first
}

// KeyMark returns the mark of a key in a topic. Two keys may have the same mark; their records then wait for each
// other.
func (t *Table) KeyMark(in topic.Incarnation, key []byte) Mark {
	return Mark(maphash.Bytes(t.seed, key)+uint64(in)<<3) | keyMark
}

// AwaitsMarks reports whether Take has stopped at a record without a mark.
func (t *Table) AwaitsMarks() bool { return len(t.unmarked) > 0 }

// Unmarked returns a record at which Take has stopped for lack of a mark, and that a member could get. The records
// after it are to be checked, too.
func (t *Table) Unmarked(src Source, may func(topic.PartitionID) bool) (Record, bool) {
	for range len(t.unmarked) {
		p := t.unmarked[0]
		c, end, ok := src(p.id)
		if !ok || !may(p.id) {
			p.moveTo(&t.unmarked)
			continue
		}

		t.reach(p, c)
		r := Record{p.id, p.next}
		if len(p.again) > 0 {
			r.Offset = p.again[0]
		}

		if r.Offset >= end { // retention was faster
			t.unblocked++
			p.moveTo(&t.ready)
			continue
		}

		p.moveTo(&t.unmarked) // one that cannot be read must not hold up the others
		return r, true
	}
	return Record{}, false
}

// markedBelow returns the offset below which the records of a partition need a mark.
func (t *Table) markedBelow(p *part, end topic.Offset) topic.Offset {
	switch {
	case t.marked:
		return end
	case t.RemovedBelow == nil:
		return min(p.checkBelow, end)
	}
	return min(max(t.RemovedBelow(p.id), p.checkBelow), end)
}

// CheckAhead makes the next count new records of a partition need a mark, also in a table that is not marked.
func (t *Table) CheckAhead(id topic.PartitionID, count int) {
	if p := t.parts[id]; p != nil {
		p.checkBelow = p.next + topic.Offset(count)
	}
}

// Skip is Learn for count records with the mark Skipped.
func (t *Table) Skip(r Record, count uint32) {
	end := r.Offset + topic.Offset(count)
	if p := t.parts[r.Partition]; p != nil && p.next >= r.Offset {
		p.again = slices.DeleteFunc(p.again, func(at topic.Offset) bool { return at >= r.Offset && at < end })
		t.pass(p, end)
		p.moveTo(&t.ready)
	}
}

// Learn sets the marks of the records from r on. It ignores marks that are known or no longer needed.
func (t *Table) Learn(r Record, marks []Marked) {
	p := t.parts[r.Partition]
	if p == nil {
		return
	}

	for len(p.again) > 0 && p.again[0] >= r.Offset && p.again[0] < r.Offset+topic.Offset(len(marks)) {
		at := p.again[0]
		p.again = p.again[1:]
		if mark := marks[at-r.Offset].Mark; mark != Skipped && !t.enqueue(p, at, mark) {
			t.unblock(Record{p.id, at}, mark)
		}
	}

	if seen := p.next - r.Offset; len(p.marks) == 0 && seen >= 0 && seen < topic.Offset(len(marks)) {
		p.marks, p.learned = marks[seen:], len(marks)
		t.marks += p.learned
	}
	p.moveTo(&t.ready)
}
