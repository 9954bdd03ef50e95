package lease

import (
	"hash/maphash"
	"slices"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// OrderKey is the result of scanning a record before it is leased: a hash of its key, Unordered or Skipped.
type OrderKey uint64

// The order keys that are no hashes.
const (
	unknownKey OrderKey = iota // The record was leased before it was scanned.
	Unordered                  // The record need not wait for other records.
	Skipped                    // No member gets the record.

	// hashedKeyBit is set in every hash, so that hashes are greater than the values above.
	hashedKeyBit OrderKey = 1 << 2
)

// Scanned is what the table needs to know about the contents of a record.
type Scanned struct {
	Key      OrderKey
	Sequence int64 // Among partitions that are read together, the lowest comes first.
}

// OrderKeyOf hashes the key of a record together with its topic. If two keys collide, their records merely wait for
// each other.
//
// origin is the topic that a dead letter came from, or empty. It counts, too, because a record that waited behind a
// dead letter would confirm a guess of its key to somebody who may not read it.
func (t *Table) OrderKeyOf(in topic.Incarnation, origin string, key []byte) OrderKey {
	// The shift moves the topic above hashedKeyBit, which would otherwise hide one of its bits.
	hash := maphash.Bytes(t.seed, key) + uint64(in)<<3
	if origin != "" {
		hash += maphash.String(t.seed, origin) << 3
	}
	return OrderKey(hash) | hashedKeyBit
}

// NeedsScan reports whether Take has stopped at a record that is not scanned yet.
func (t *Table) NeedsScan() bool { return len(t.unscanned) > 0 }

// NextUnscanned returns the record from which the caller should scan next: one at which Take has stopped, in a
// partition that mayRead allows. Higher ranks come first, unless they cannot be scanned now. Otherwise the partitions
// take turns.
func (t *Table) NextUnscanned(src Source, mayRead func(topic.PartitionID) bool) (Record, bool) {
	t.preferUrgentScan(mayRead)

	for range len(t.unscanned) {
		p := t.unscanned[0]
		cursor, end, ok := src(p.id)
		if !ok || !mayRead(p.id) {
			p.moveTo(&t.unscanned)
			continue
		}

		t.syncWithCursor(p, cursor)
		r := Record{p.id, p.next}
		if len(p.unscannedReplays) > 0 {
			r.Offset = p.unscannedReplays[0]
		}

		// Retention has deleted the records meanwhile, so nothing is left to scan. Partitions that are read together with
		// this one can continue.
		if r.Offset >= end {
			t.unblocked++
			p.makeReady()
			continue
		}

		// The partition goes to the back of the list, so that it does not hold up the others if it cannot be read.
		p.moveTo(&t.unscanned)
		return r, true
	}
	return Record{}, false
}

// IsOnlyUnscannedReplay reports whether a scan from r on is needed for that one record.
func (t *Table) IsOnlyUnscannedReplay(r Record) bool {
	p := t.partitions[r.Partition]
	return p != nil && len(p.unscannedReplays) == 1 && p.unscannedReplays[0] == r.Offset
}

// scanBelow returns the offset below which the records of a partition must be scanned before they are leased.
func (t *Table) scanBelow(p *partition, end topic.Offset) topic.Offset {
	switch {
	case t.scansAll:
		return end
	case t.RemovedBelow == nil:
		return min(p.scanRequiredBelow, end)
	}
	return min(max(t.RemovedBelow(p.id), p.scanRequiredBelow), end)
}

// RequireScan demands a scan of the next count new records of a partition, even if the table is not from NewScanning.
func (t *Table) RequireScan(id topic.PartitionID, count int) {
	if p := t.partitions[id]; p != nil {
		p.scanRequiredBelow = p.next + topic.Offset(count)
	}
}

// Skip is like AddScanned for count records from r on that are all Skipped, but needs no memory for each record.
func (t *Table) Skip(r Record, count uint32) {
	end := r.Offset + topic.Offset(count)
	if p := t.partitions[r.Partition]; p != nil && p.next >= r.Offset {
		p.unscannedReplays = slices.DeleteFunc(p.unscannedReplays,
			func(at topic.Offset) bool { return at >= r.Offset && at < end })
		t.advance(p, end)
		p.makeReady()
	}
}

// AddScanned takes the results of a scan, one for each offset from r on. It ignores results that it already has or no
// longer needs.
func (t *Table) AddScanned(r Record, scanned []Scanned) {
	p := t.partitions[r.Partition]
	if p == nil {
		return
	}

	// Replays lie below p.next, where takeNew does not look, so they are queued here.
	for len(p.unscannedReplays) > 0 && p.unscannedReplays[0] >= r.Offset &&
		p.unscannedReplays[0] < r.Offset+topic.Offset(len(scanned)) {
		at := p.unscannedReplays[0]
		p.unscannedReplays = p.unscannedReplays[1:]
		orderKey := scanned[at-r.Offset].Key
		if orderKey == Skipped || t.deferReplay(p, at, orderKey) {
			continue
		}

		t.queueReplay(p, at, orderKey)
		t.setKey(Record{p.id, at}, orderKey)
	}

	// The scan may have begun below p.next, for example at a replay.
	if seen := p.next - r.Offset; len(p.scanned) == 0 && seen >= 0 && seen < topic.Offset(len(scanned)) {
		p.scanned, p.scannedSize = scanned[seen:], len(scanned)
		t.scannedSize += p.scannedSize
	}
	p.makeReady()
}
