package lease

import (
	"cmp"
	"container/heap"
	"maps"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// part is a partition. All records below next are settled, leased, waiting, or queued behind one with the same key.
type part struct {
	id      topic.PartitionID
	next    topic.Offset
	marks   []Marked       // of the records from next on, as far as they are known
	learned int            // marks that the array of marks holds
	queued  int            // records behind another one of their key
	replays uint64         // the cursor's replay count at the last check
	again   []topic.Offset // records to replay, below next, without a mark
	merged  []*part        // the partitions that are read together, with this one
	in      *partList      // nil = it has no new record

	checkBelow topic.Offset // see CheckAhead
}

// partList is a queue of partitions. Each is in at most one.
type partList []*part

// moveTo puts a partition at the end of a list, or into none.
func (p *part) moveTo(to *partList) {
	switch from := p.in; {
	case from == nil:
	case (*from)[0] == p:
		*from = (*from)[1:]
	default:
		*from = slices.DeleteFunc(*from, func(o *part) bool { return o == p })
	}
	p.in = to
	if to != nil {
		*to = append(*to, p)
	}
}

// SetParts sets the partitions of the group. Those in one list are read together, by Marked.Rank. It forgets deleted
// partitions. New ones start at their ack floor.
func (t *Table) SetParts(lists [][]topic.PartitionID, src Source) {
	old := t.parts
	t.parts = make(map[topic.PartitionID]*part, len(old))
	for _, ids := range lists {
		merged := make([]*part, 0, len(ids))
		for _, id := range ids {
			if c, _, ok := src(id); ok {
				t.parts[id] = cmp.Or(old[id], &part{id: id, next: c.AckFloor})
				merged = append(merged, t.parts[id])
				delete(old, id)
			}
		}

		for _, p := range merged {
			p.merged = merged
			t.Wake(p.id)
		}
	}

	if len(old) > 0 {
		t.forget(old)
	}
}

func (t *Table) forget(gone map[topic.PartitionID]*part) {
	for _, p := range gone {
		t.queued -= p.queued
		t.marks -= p.learned
	}

	for _, list := range []*partList{&t.ready, &t.unmarked, &t.full} {
		*list = slices.DeleteFunc(*list, func(p *part) bool { return gone[p.id] != nil })
	}

	for p, h := range t.held.All() {
		if r := recordAt(p); gone[r.Partition] != nil {
			t.release(r, h)
		}
	}

	for _, w := range []*waiting{&t.next, &t.retries, &t.suspects} {
		*w = slices.DeleteFunc(*w, func(w retry) bool { return gone[w.Partition] != nil })
		heap.Init(w)
	}

	maps.DeleteFunc(t.former, func(r Record, _ delivery) bool { return gone[r.Partition] != nil })
	maps.DeleteFunc(t.queues, func(_ Mark, q []Record) bool { return gone[q[0].Partition] != nil })
}

// Wake says that a partition may have new records, or records to replay. Take looks only at such partitions.
func (t *Table) Wake(id topic.PartitionID) {
	// A partition with full queues takes no new records, but it does take replays.
	if p := t.parts[id]; p != nil && (p.in == nil || p.in == &t.full) {
		p.moveTo(&t.ready)
	}
}

// reach skips the records below the ack floor, except settled ones that are to be delivered again.
func (t *Table) reach(p *part, c *state.Cursor) {
	from := p.next
	t.pass(p, c.AckFloor)
	if p.replays != c.Replays {
		p.replays = c.Replays
		p.again = nil
		from = 0
	}

	for len(p.again) > 0 && c.Settled(p.again[0]) { // retention has deleted it
		p.again = p.again[1:]
	}

	if from == p.next {
		return
	}

	for at := range c.PendingReplays() {
		switch {
		case at >= p.next: // it will be delivered anyway
			return
		case at < from:
		case t.marked:
			p.again = append(p.again, at)
		default:
			t.unblock(Record{p.id, at}, Free)
		}
	}
}

// pass skips all records below an offset.
func (t *Table) pass(p *part, to topic.Offset) {
	if n := to - p.next; n > 0 {
		p.next = to
		p.marks = p.marks[min(int(n), len(p.marks)):]
		if len(p.marks) == 0 {
			p.marks, p.learned, t.marks = nil, 0, t.marks-p.learned
		}
	}
}
