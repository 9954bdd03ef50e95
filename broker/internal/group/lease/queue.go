package lease

import (
	"container/heap"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// queuedMax limits the records of a group that wait for earlier records with their key, at 16 bytes each. A partition
// that has used its share is not read until some records are settled.
const queuedMax = 200_000

// A partition's share of a limit of its group, in records.
const (
	shareMin       = 100
	shareLowMemory = 16 // while memory is low
)

// hasUsedShare reports whether a partition that holds used records must stop, while the group has room for free more.
// It may hold as many as are still free, so a single partition gets half and leaves room for others.
func (t *Table) hasUsedShare(used, free int) bool {
	return used >= max(free, shareMin) || t.LowMemory && used >= shareLowMemory
}

func (t *Table) isFull(p *partition) bool { return t.hasUsedShare(p.queued, queuedMax-t.queued) }

// HasFullQueues reports whether a partition is not read because records wait behind failed ones with their key.
func (t *Table) HasFullQueues() bool {
	if len(t.full) == 0 {
		return false
	}

	retries, _ := t.full[0].rank.countRetries()
	return retries > 0 && t.isFull(t.full[0])
}

// enqueue appends a record to the queue of its key, and reports whether it must wait behind other records.
func (t *Table) enqueue(p *partition, at topic.Offset, orderKey OrderKey) bool {
	if orderKey < hashedKeyBit {
		return false
	}

	q := t.queues[orderKey]
	t.queues[orderKey] = append(q, Record{p.id, at})
	if len(q) == 0 {
		return false
	}

	p.queued++
	t.queued++
	return true
}

// unblockNextOfKey is called when r is settled. If r was the first in the queue of its key, the next record becomes
// ready. A record that is settled out of order stays in the queue, and is skipped when it becomes the first.
func (t *Table) unblockNextOfKey(r Record, orderKey OrderKey) {
	q := t.queues[orderKey]
	switch {
	case len(q) == 0 || q[0] != r:
		return
	case len(q) == 1:
		delete(t.queues, orderKey)
		return
	}

	t.queues[orderKey] = q[1:]
	t.unblock(q[1], orderKey)
	if p := t.partitions[q[1].Partition]; p != nil {
		t.dequeued(p)
	}
}

// dequeued notes that one record fewer of p is queued, and lets Take read p again if it was full. Other full partitions
// can use the room as well, but are woken only now and then.
func (t *Table) dequeued(p *partition) {
	p.queued--
	t.queued--
	if p.list == &t.full {
		p.makeReady()
	}
	if t.queued%1024 == 0 {
		t.wakeFull()
	}
}

// wakeFull lets Take look at the partitions again that have waited for room.
func (t *Table) wakeFull() {
	for len(t.full) > 0 {
		t.full[0].makeReady()
		t.unblocked++
	}
}

// pushIfFirstOfKey lets a record wait for its next delivery. If another record with its key is ahead of it, the record
// stays in the queue of the key instead.
func (t *Table) pushIfFirstOfKey(in *waitingHeap, w waitingRecord) {
	if q := t.queues[w.orderKey]; len(q) == 0 || q[0] == w.Record {
		heap.Push(in, w)
	}
}
