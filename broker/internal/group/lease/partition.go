package lease

import (
	"container/heap"
	"maps"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// partition is the table's position in one partition. All records below next are settled, skipped, leased, waiting,
// withheld, or queued behind a record with the same key.
type partition struct {
	id               topic.PartitionID
	rank             *rank
	next             topic.Offset
	scanned          []Scanned      // the scan results from next on, as far as they are known
	scannedSize      int            // the length of the array behind scanned, which is freed as a whole
	queued           int            // how many records wait behind another record with their key
	replays          uint64         // the cursor's replay count at the last check
	unscannedReplays []topic.Offset // records below next that must be scanned and then replayed
	merged           []*partition   // the partitions that are read together, including this one
	list             *partitionList // the list that it is in; nil if Take need not look at it

	deferredReplays []deferredReplay // see replay.go

	scanRequiredBelow topic.Offset // see RequireScan

	givenBack map[topic.Offset]bool // the unsettled records that GiveBack has delayed

	termStart, visitedEnd topic.Offset // see withhold.go
}

// partitionList is a queue of partitions. A partition is in at most one list.
type partitionList []*partition

// moveTo removes the partition from its list, and appends it to the given list unless that is nil.
func (p *partition) moveTo(to *partitionList) {
	switch from := p.list; {
	case from == nil:
	case (*from)[0] == p:
		*from = (*from)[1:]
	default:
		*from = slices.DeleteFunc(*from, func(o *partition) bool { return o == p })
	}

	p.list = to
	if to != nil {
		*to = append(*to, p)
	}
}

// makeReady moves the partition to the back of those that Take looks at.
func (p *partition) makeReady() { p.moveTo(&p.rank.ready) }

// SetPartitions sets the partitions of the group. The partitions of one list are read together, in the order of
// Scanned.Sequence. New partitions start at their ack floor, and those that are no longer listed are forgotten.
func (t *Table) SetPartitions(lists [][]topic.PartitionID, src Source) {
	old := t.partitions
	t.partitions = make(map[topic.PartitionID]*partition, len(old))
	for _, ids := range lists {
		merged := make([]*partition, 0, len(ids))
		for _, id := range ids {
			cursor, _, ok := src(id)
			if !ok {
				continue
			}

			p := old[id]
			if p == nil {
				p = t.newPartition(id, cursor)
			}
			t.partitions[id] = p
			merged = append(merged, p)
			delete(old, id)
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

// forget drops everything that the table knows about the given partitions, including their leases.
func (t *Table) forget(gone map[topic.PartitionID]*partition) {
	for _, p := range gone {
		t.queued -= p.queued
		t.givenBack -= len(p.givenBack)
		t.scannedSize -= p.scannedSize
	}

	isGone := func(p *partition) bool { return gone[p.id] != nil }
	t.unscanned = slices.DeleteFunc(t.unscanned, isGone)
	t.full = slices.DeleteFunc(t.full, isGone)
	for _, r := range t.ranks {
		r.ready = slices.DeleteFunc(r.ready, isGone)
	}

	for p, h := range t.held.All() {
		if r := recordAt(p); gone[r.Partition] != nil {
			t.release(r, h)
		}
	}

	for w := range t.heaps() {
		*w = slices.DeleteFunc(*w, func(w waitingRecord) bool { return gone[w.Partition] != nil })
		heap.Init(w)
	}

	maps.DeleteFunc(t.lastDelivery, func(r Record, _ delivery) bool { return gone[r.Partition] != nil })
	for r := range t.refused {
		if p := gone[r.Partition]; p != nil {
			delete(t.refused, r)
			p.rank.refused--
			t.wakeFull()
		}
	}

	// The records of one key are all in the same topic, so the first record stands for the whole queue.
	maps.DeleteFunc(t.queues, func(_ OrderKey, q []Record) bool { return gone[q[0].Partition] != nil })
}

// Wake says that a partition may have new records, or records to replay. Take looks only at such partitions.
func (t *Table) Wake(id topic.PartitionID) {
	// A partition with full queues takes no new records, but it does take replays.
	if p := t.partitions[id]; p != nil && (p.list == nil || p.list == &t.full) {
		p.makeReady()
	}
}

// syncWithCursor brings a partition up to date with the replicated state. It advances to the ack floor, and queues the
// pending replays that lie below p.next.
func (t *Table) syncWithCursor(p *partition, cursor *groupstate.Cursor) {
	// Replays below from were queued by an earlier call, unless new replays were requested since.
	from := p.next
	t.advance(p, cursor.AckFloor)
	if p.next >= p.termStart {
		t.advance(p, p.visitedEnd)
	}

	if p.replays != cursor.Replays {
		p.replays = cursor.Replays
		p.unscannedReplays = nil
		p.deferredReplays = nil
		from = 0
	}

	for len(p.unscannedReplays) > 0 && cursor.Settled(p.unscannedReplays[0]) { // retention has deleted it
		p.unscannedReplays = p.unscannedReplays[1:]
	}

	if from == p.next {
		return
	}

	for at := range cursor.PendingReplays() {
		switch {
		case at >= p.next: // takeNew will get to this record and the later ones.
			return
		case at < from, t.IsWithheld(Record{p.id, at}):
		case t.scansAll:
			p.unscannedReplays = append(p.unscannedReplays, at)
		default:
			t.unblock(Record{p.id, at}, Unordered)
		}
	}
}

// advance moves the partition's next offset forward, and drops the scan results that it passes.
func (t *Table) advance(p *partition, to topic.Offset) {
	if n := to - p.next; n > 0 {
		p.next = to
		p.scanned = p.scanned[min(int(n), len(p.scanned)):]
		if len(p.scanned) == 0 {
			t.dropScanned(p)
		}
	}
}

func (t *Table) dropScanned(p *partition) {
	t.scannedSize -= p.scannedSize
	p.scanned = nil
	p.scannedSize = 0
}
