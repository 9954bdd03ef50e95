package lease

import (
	"container/heap"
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

// KeyMark returns the mark of a key. Two keys may have the same mark; their records then wait for each other.
func (t *Table) KeyMark(key []byte) Mark { return Mark(maphash.Bytes(t.seed, key)) | keyMark }

// AwaitsMarks reports whether Take has stopped at a record without a mark since the last call.
func (t *Table) AwaitsMarks() bool {
	awaits := t.awaitsMarks
	t.awaitsMarks = false
	return awaits
}

// Unmarked returns the first record without a mark that a member could get. The records after it are to be checked,
// too.
func (t *Table) Unmarked(src Source, may func(topic.PartitionID) bool) (Record, bool) {
	for i := range t.parts {
		p := t.parts[(t.turn+i)%len(t.parts)]
		c, end, ok := src(p.id)
		if !ok || p.queued >= t.queueMax() || !may(p.id) {
			continue
		}
		t.reach(p, c)
		switch {
		case len(p.again) > 0:
			return Record{p.id, p.again[0]}, true
		case len(p.marks) == 0 && p.next < t.markedBelow(p, end):
			return Record{p.id, p.next}, true
		}
	}
	return Record{}, false
}

// markedBelow returns the offset below which the records of a partition need a mark.
func (t *Table) markedBelow(p *part, end topic.Offset) topic.Offset {
	switch {
	case t.marked:
		return end
	case t.RemovedBelow == nil:
		return 0
	}
	return min(t.RemovedBelow(p.id), end)
}

// Skip is Learn for count records with the mark Skipped.
func (t *Table) Skip(r Record, count uint32) {
	end := r.Offset + topic.Offset(count)
	if p := t.part(r.Partition); p != nil && p.next >= r.Offset {
		p.again = slices.DeleteFunc(p.again, func(at topic.Offset) bool { return at >= r.Offset && at < end })
		p.pass(end)
	}
}

// Learn sets the marks of the records from r on. It ignores marks that are known or no longer needed.
func (t *Table) Learn(r Record, marks []Mark) {
	p := t.part(r.Partition)
	if p == nil {
		return
	}
	for len(p.again) > 0 && p.again[0] >= r.Offset && p.again[0] < r.Offset+topic.Offset(len(marks)) {
		at := p.again[0]
		p.again = p.again[1:]
		if mark := marks[at-r.Offset]; mark != Skipped && !t.enqueue(p, at, mark) {
			heap.Push(&t.waiting, retry{Record{p.id, at}, t.now, mark})
		}
	}
	if seen := p.next - r.Offset; len(p.marks) == 0 && seen >= 0 && seen < topic.Offset(len(marks)) {
		p.marks = marks[seen:]
	}
}

// pass skips all records below an offset.
func (p *part) pass(to topic.Offset) {
	if n := to - p.next; n > 0 {
		p.next = to
		p.marks = p.marks[min(int(n), len(p.marks)):]
	}
}
