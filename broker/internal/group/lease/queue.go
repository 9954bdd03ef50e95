package lease

import (
	"container/heap"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Limits of the records of a group that wait for earlier records of their key, 16 bytes each. A partition may have as
// many as are still free of queuedMax, so one alone gets half. Beyond that it is not read until some are settled.
const (
	queuedMax     = 200_000
	queuedPartMin = 100
	queuedShort   = 16 // of a partition, while memory is short
)

func (t *Table) isFull(p *part) bool {
	return p.queued >= max(queuedMax-t.queued, queuedPartMin) || t.Short && p.queued >= queuedShort
}

// enqueue queues a record behind others with the same key, and reports whether there are any.
func (t *Table) enqueue(p *part, at topic.Offset, mark Mark) bool {
	if mark < keyMark {
		return false
	}
	q := t.queues[mark]
	t.queues[mark] = append(q, Record{p.id, at})
	if len(q) == 0 {
		return false
	}
	p.queued++
	t.queued++
	return true
}

// settled releases the next record of a key, if r was the first. A record that is settled out of order is skipped when
// it becomes the first.
func (t *Table) settled(r Record, mark Mark) {
	q := t.queues[mark]
	switch {
	case len(q) == 0 || q[0] != r:
		return
	case len(q) == 1:
		delete(t.queues, mark)
		return
	}

	t.queues[mark] = q[1:]
	t.unblock(q[1], mark)
	if p := t.parts[q[1].Partition]; p != nil {
		t.dequeued(p)
	}
}

// dequeued lets Take read a full partition again, and from time to time all others, which can use the room as well.
func (t *Table) dequeued(p *part) {
	p.queued--
	t.queued--
	if p.in == &t.full {
		p.moveTo(&t.ready)
	}
	for t.queued%1024 == 0 && len(t.full) > 0 {
		t.full[0].moveTo(&t.ready)
	}
}

// again lets a record wait for its next delivery, unless another one of its key is before it.
func (t *Table) again(in *waiting, w retry) {
	if q := t.queues[w.mark]; len(q) == 0 || q[0] == w.Record {
		heap.Push(in, w)
	}
}
