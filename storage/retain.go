package storage

import (
	"errors"
	"iter"
	"slices"
	"sort"

	"github.com/dgraph-io/badger/v4"

	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// Trim raises the first readable offset of a partition to low. Readers below it get ErrTrimmed. The disk space is freed
// when the segments are deleted or merged.
func (l *Log) Trim(id topic.PartitionID, low topic.Offset) {
	p := l.partitionOrNew(id)
	p.mu.Lock()
	p.low = max(p.low, low)
	p.mu.Unlock()
	l.index.lowMoved()
	l.compactor.wake()
}

// LowOffsetByAge returns the offset after the last local record that was appended before beforeMs (unix ms). If there
// is none, it returns 0 and not the low offset, because the records below that may still be in the tier. Append times
// never decrease, so it skips segments by their extents and uses a binary search in one segment.
func (l *Log) LowOffsetByAge(id topic.PartitionID, beforeMs int64) (newLow topic.Offset, err error) {
	p := l.partition(id)
	if p == nil {
		return 0, nil
	}

	low, end := p.bounds()
	_, sealed, unsealed := l.index.partition(id)
	for e := range extentsIn(id, withoutOld(sealed, id, beforeMs), unsealed) {
		switch {
		case e.Next <= low: // already trimmed
		case e.LastMs < beforeMs: // all records are old
			newLow = e.Next
		case e.FirstMs >= beforeMs: // no record is old
			return newLow, nil
		default: // the boundary is inside this extent
			at, err := l.searchCold(id, max(low, e.Base), e.Next, beforeMs)
			if at > max(low, e.Base) {
				newLow = at
			}
			return newLow, err
		}
	}

	// All records in segments are old, so the boundary may be among those that are only in memory.
	if low, first, found := p.searchTail(beforeMs); found && first > low {
		newLow = max(newLow, min(first, end))
	}
	return newLow, nil
}

// withoutOld skips, by a binary search, the segments in which all records of a partition were appended before beforeMs.
// It keeps the last of them, because its end may be the new low offset.
func withoutOld(list []*segment, id topic.PartitionID, beforeMs int64) []*segment {
	// A segment without the partition is judged by the next one that has it.
	isYoung := func(from int) bool {
		for e := range extentsIn(id, list[from:]) {
			return e.LastMs >= beforeMs
		}
		return true
	}
	if isYoung(0) {
		return list
	}
	return list[sort.Search(len(list), isYoung)-1:]
}

// LowOffsetBySize returns the low offset that keeps at least keep bytes of the newest batches, as Kafka does, and at
// most one value of about 256 KiB more. Short batches count with their estimated full size. It returns 0 if there is
// nothing to trim. keep must not be 0.
func (l *Log) LowOffsetBySize(id topic.PartitionID, keep uint64) (topic.Offset, error) {
	p := l.partition(id)
	if p == nil {
		return 0, nil
	}

	t, sealed, unsealed := l.index.partition(id)
	low, end := p.bounds()
	stored := max(low, t.end)
	for e := range extentsIn(id, unsealed) {
		stored = max(stored, e.Next)
	}

	// Count from the newest batch backwards, starting with those that are only in memory. left is how many bytes must
	// still be kept.
	left, at := p.newest(stored, keep)
	if left == 0 && at > stored {
		return min(at, end), nil
	}

	// within finds the offset in the one extent where the limit is reached.
	within := func(s *segment, e Extent, keep uint64) (topic.Offset, error) {
		at, err := l.boundary(p, s, boundaryQuery{s.ID, e, keep})
		if at <= low {
			at = 0
		}
		return at, err
	}

	for _, s := range slices.Backward(unsealed) {
		if e, ok := s.extent(id); ok && e.Next > low && e.Bytes > left {
			return within(s, e, left)
		} else if ok && e.Next > low {
			left -= e.Bytes
		}
	}

	// A partition usually exceeds its limit by little, so the search of the sealed segments starts with the oldest. later
	// is the size of the sealed records after the current extent.
	later := t.bytes
	for e, s := range extentsIn(id, sealed) {
		_, bytes := e.readable(t.low)
		later -= bytes
		if later > left || bytes == 0 {
			continue
		} else if later+e.Bytes > left {
			return within(s, e, left-later)
		}
		break
	}

	return 0, nil
}

// extentsIn yields the extents of a partition in lists of segments.
func extentsIn(id topic.PartitionID, lists ...[]*segment) iter.Seq2[Extent, *segment] {
	return func(yield func(Extent, *segment) bool) {
		for _, list := range lists {
			for _, s := range list {
				if e, ok := s.extent(id); ok && !yield(e, s) {
					return
				}
			}
		}
	}
}

// PartitionBytes returns the size of a partition's readable batches. For a segment whose first records are trimmed, it
// assumes that all records have the same size.
func (l *Log) PartitionBytes(id topic.PartitionID) uint64 {
	p := l.partition(id)
	if p == nil {
		return 0
	}

	t, _, unsealed := l.index.partition(id)
	bytes := t.bytes
	stored := max(t.low, t.end)
	for e := range extentsIn(id, unsealed) {
		if e.Next > stored {
			bytes += e.bytesFrom(stored)
			stored = e.Next
		}
	}

	// Add the batches that are only in memory: their size is what newest subtracts from a huge number.
	const all = 1 << 62
	left, _ := p.newest(stored, all)
	return bytes + all - left
}

// SealedBytes is the part of PartitionBytes that is in sealed segments.
func (l *Log) SealedBytes(id topic.PartitionID) uint64 {
	t, _, _ := l.index.partition(id)
	return t.bytes
}

// DrainAppended returns the bytes that were appended to a partition since the last call. It resets the count, so there
// must be only one caller.
func (l *Log) DrainAppended(id topic.PartitionID) (bytes uint64) {
	if p := l.partition(id); p != nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		bytes, p.appendedBytes = p.appendedBytes, 0
	}
	return bytes
}

// bounds returns the first readable offset and the next offset.
func (p *partition) bounds() (low, end topic.Offset) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.low, p.end
}

// newest subtracts the sizes of the tail's batches from keep, from the newest down to offset stored, and returns the
// rest. It stops when nothing is left. at is the base offset of the last batch that it has counted.
func (p *partition) newest(stored topic.Offset, keep uint64) (left uint64, at topic.Offset) {
	p.mu.Lock()
	defer p.mu.Unlock()
	left, at = keep, p.end
	for i := len(p.tail) - 1; i >= 0 && p.tail[i].Base >= stored && left > 0; i-- {
		left -= min(uint64(len(p.tail[i].Raw)), left)
		at = p.tail[i].Base
	}
	return left, at
}

// boundaryQuery asks for the highest offset in an extent at which a value begins and at least keep bytes follow.
type boundaryQuery struct {
	segment plan.ID
	extent  Extent
	keep    uint64
}

type boundaryAnswer struct {
	boundaryQuery
	at topic.Offset
}

// boundary answers a query from the sizes of the values, newest first, without reading them. It caches the last answer,
// so that the repeated checks of an idle partition open no segment.
func (l *Log) boundary(p *partition, s *segment, q boundaryQuery) (at topic.Offset, err error) {
	if last := p.boundary.Load(); last != nil && last.boundaryQuery == q {
		return last.at, nil
	}

	e, keep := q.extent, q.keep
	db, err := s.acquire()
	if errors.Is(err, errGone) {
		return 0, nil // it was merged in the meantime; the next call finds the new segment
	}
	if err != nil {
		return 0, l.Scrubber.noteDamage(s, err)
	}
	defer s.release()

	at = e.Next
	err = s.view(db, func(txn *badger.Txn) error {
		it := txn.NewIterator(badger.IteratorOptions{Reverse: true, Prefix: key(e.Partition, 0)[:8]})
		defer it.Close()
		for it.Seek(key(e.Partition, e.Next)); it.Valid() && keep > 0; it.Next() {
			keep -= min(fullBytes(it.Item()), keep)
			at = baseOf(it.Item().Key())
		}
		return nil
	})
	if err == nil {
		p.boundary.Store(&boundaryAnswer{q, at})
	}
	return at, l.Scrubber.noteDamage(s, err)
}
