package lease

import (
	"slices"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// The table learns the key of a lease from Register only when its scan gets there. A replay can have a lower offset,
// and so be found first, although a later record with its key is running. It is deferred until those keys are known.

// deferredReplay is a scanned replay that is not in the queue of its key yet.
type deferredReplay struct {
	offset   topic.Offset
	orderKey OrderKey
}

// setKey notes the order key of a record, if it has a lease without one.
func (t *Table) setKey(r Record, orderKey OrderKey) {
	if h := t.heldAt(r); h != nil && h.orderKey == unknownKey {
		h.orderKey = orderKey
		t.forgetUnknownKey(r.Partition)
	}
}

// forgetUnknownKey counts one lease without a key less.
func (t *Table) forgetUnknownKey(id topic.PartitionID) {
	t.unknownKeys[id]--
	if t.unknownKeys[id] > 0 {
		return
	}

	delete(t.unknownKeys, id)
	p := t.partitions[id]
	if p == nil || t.hasUnknownKeys(p) {
		return
	}

	for _, other := range p.merged {
		for _, replay := range other.deferredReplays {
			t.queueReplay(other, replay.offset, replay.orderKey)
		}
		other.deferredReplays = nil
	}
}

func (t *Table) hasUnknownKeys(p *partition) bool {
	return slices.ContainsFunc(p.merged, func(o *partition) bool { return t.unknownKeys[o.id] > 0 })
}

// deferReplay defers a replay if a lease may have its key, and reports whether it has.
func (t *Table) deferReplay(p *partition, at topic.Offset, orderKey OrderKey) bool {
	if orderKey < hashedKeyBit || t.heldAt(Record{p.id, at}) != nil || !t.hasUnknownKeys(p) {
		return false
	}
	p.deferredReplays = append(p.deferredReplays, deferredReplay{at, orderKey})
	return true
}

// queueReplay lets a replay follow the records with its key that the table has found so far.
func (t *Table) queueReplay(p *partition, at topic.Offset, orderKey OrderKey) {
	if blocked := t.enqueue(p, at, orderKey); !blocked {
		t.unblock(Record{p.id, at}, orderKey)
	}
}
