package lease

import (
	"container/heap"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// queuedMax limits the records of a group that wait for earlier records of their key, 8 bytes each. A partition that
// has used its share is not read further until some are settled.
const (
	queuedMax     = 100_000
	queuedPartMin = 100
)

// queueKey names the queue of a key: its checked records that may still be unsettled, in order. The first is leased or
// waiting; the others follow one by one.
type queueKey struct {
	id   topic.PartitionID
	mark Mark
}

func (t *Table) queueMax() int { return max(queuedMax/max(len(t.parts), 1), queuedPartMin) }

// enqueue queues a record behind others with the same key, and reports whether there are any.
func (t *Table) enqueue(p *part, at topic.Offset, mark Mark) bool {
	if mark < keyMark {
		return false
	}
	key := queueKey{p.id, mark}
	q := t.queues[key]
	t.queues[key] = append(q, at)
	if len(q) == 0 {
		return false
	}
	p.queued++
	return true
}

// settled releases the next record of a key, if r was the first. A record that is settled out of order is skipped when
// it becomes the first.
func (t *Table) settled(r Record, mark Mark) {
	key := queueKey{r.Partition, mark}
	q := t.queues[key]
	switch {
	case len(q) == 0 || q[0] != r.Offset:
		return
	case len(q) == 1:
		delete(t.queues, key)
		return
	}
	t.queues[key] = q[1:]
	if p := t.part(r.Partition); p != nil {
		p.queued--
	}
	heap.Push(&t.waiting, retry{Record{r.Partition, q[1]}, t.now, mark})
}

// again lets a record wait for its next delivery, unless another one of its key is before it.
func (t *Table) again(w retry) {
	if q := t.queues[queueKey{w.Partition, w.mark}]; len(q) == 0 || q[0] == w.Offset {
		heap.Push(&t.waiting, w)
	}
}
