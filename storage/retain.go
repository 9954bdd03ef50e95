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
	p := l.partOrNew(id)
	p.mu.Lock()
	p.low = max(p.low, low)
	p.mu.Unlock()
	l.index.lowMoved()
	l.compactor.wake()
}

// LowOffsetByAge returns the offset after the last record here that was appended before beforeMs (unix ms), or 0 if
// there is none: records below the low offset may live on elsewhere. Append times never decrease, so it skips segments
// by their extents and uses a binary search in one segment.
func (l *Log) LowOffsetByAge(id topic.PartitionID, beforeMs int64) (cut topic.Offset, err error) {
	p := l.part(id)
	if p == nil {
		return 0, nil
	}

	low, end := p.bounds()
	_, sealed, unsealed := l.index.partition(id)
	for e := range extentsIn(id, withoutOld(sealed, id, beforeMs), unsealed) {
		switch {
		case e.Next <= low:
		case e.LastMs < beforeMs:
			cut = e.Next
		case e.FirstMs >= beforeMs:
			return cut, nil
		default:
			at, err := l.searchCold(id, max(low, e.Base), e.Next, beforeMs)
			if at > max(low, e.Base) {
				cut = at
			}
			return cut, err
		}
	}

	if low, first, found := p.searchTail(beforeMs); found && first > low { // the remaining records are only in memory
		cut = max(cut, min(first, end))
	}
	return cut, nil
}

// withoutOld drops the segments before the last one in which a partition has only records from before a time.
func withoutOld(list []*segment, id topic.PartitionID, beforeMs int64) []*segment {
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
// most one value of about 256 KiB more. Short batches count in full, by an estimate. It returns 0 if the log has no
// more than that. keep must not be 0.
func (l *Log) LowOffsetBySize(id topic.PartitionID, keep uint64) (topic.Offset, error) {
	p := l.part(id)
	if p == nil {
		return 0, nil
	}

	t, sealed, unsealed := l.index.partition(id)
	low, end := p.bounds()
	stored := max(low, t.end)
	for e := range extentsIn(id, unsealed) {
		stored = max(stored, e.Next)
	}

	left, at := p.newest(stored, keep)
	if left == 0 && at > stored {
		return min(at, end), nil
	}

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

	later := t.bytes
	for e, s := range extentsIn(id, sealed) { // from the oldest on, because few bytes are too many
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
	p := l.part(id)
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

	const all = 1 << 62
	left, _ := p.newest(stored, all)
	return bytes + all - left
}

// SealedBytes is the part of PartitionBytes that is in sealed segments.
func (l *Log) SealedBytes(id topic.PartitionID) uint64 {
	t, _, _ := l.index.partition(id)
	return t.bytes
}

// DrainAppended returns the bytes that were appended to a partition since the last call. It is for one observer.
func (l *Log) DrainAppended(id topic.PartitionID) (bytes uint64) {
	if p := l.part(id); p != nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		bytes, p.fresh = p.fresh, 0
	}
	return bytes
}

// bounds returns the first readable offset and the next offset.
func (p *part) bounds() (low, end topic.Offset) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.low, p.end
}

// newest subtracts the sizes of the tail's batches from keep, from the newest down to offset stored. If keep is
// used up, left is 0, and at is the batch that does so.
func (p *part) newest(stored topic.Offset, keep uint64) (left uint64, at topic.Offset) {
	p.mu.Lock()
	defer p.mu.Unlock()
	left, at = keep, p.end
	for i := len(p.tail) - 1; i >= 0 && p.tail[i].Base >= stored && left > 0; i-- {
		left -= min(uint64(len(p.tail[i].Raw)), left)
		at = p.tail[i].Base
	}
	return left, at
}

// boundaryQuery asks for the offset in an extent from which on it has at least keep bytes.
type boundaryQuery struct {
	segment plan.ID
	extent  Extent
	keep    uint64
}

type boundaryAnswer struct {
	boundaryQuery
	at topic.Offset
}

// boundary answers a query. It remembers the last answer, so that an idle partition opens no segment.
func (l *Log) boundary(p *part, s *segment, q boundaryQuery) (at topic.Offset, err error) {
	if last := p.boundary.Load(); last != nil && last.boundaryQuery == q {
		return last.at, nil
	}

	e, keep := q.extent, q.keep
	db, err := s.enter()
	if errors.Is(err, errGone) {
		return 0, nil // it was merged in the meantime; the next call finds the new segment
	}
	if err != nil {
		return 0, l.noteDamage(s, err)
	}
	defer s.leave()

	at = e.Next
	err = s.view(db, func(txn *badger.Txn) error {
		it := txn.NewIterator(badger.IteratorOptions{Reverse: true, Prefix: key(e.Partition, 0)[:8]})
		defer it.Close()
		for it.Seek(key(e.Partition, e.Next)); it.Valid() && keep > 0; it.Next() {
			keep, at = keep-min(fullBytes(it.Item()), keep), baseOf(it.Item().Key())
		}
		return nil
	})
	if err == nil {
		p.boundary.Store(&boundaryAnswer{q, at})
	}
	return at, l.noteDamage(s, err)
}
