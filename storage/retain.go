package storage

import (
	"errors"

	"github.com/dgraph-io/badger/v4"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Trim raises the first readable offset of a partition to low. Readers below it get ErrTrimmed. The disk space is freed
// when the segments are deleted or merged.
func (l *Log) Trim(id topic.PartitionID, low topic.Offset) {
	p := l.partOrNew(id)
	p.mu.Lock()
	p.low = max(p.low, low)
	p.mu.Unlock()
	l.compactor.wake()
}

// LowOffsetByAge returns the first offset that was appended at or after beforeMs (unix ms), but at least the
// partition's current low offset. Append times never decrease, so it skips segments by their extents and uses a binary
// search in one segment.
func (l *Log) LowOffsetByAge(id topic.PartitionID, beforeMs int64) (topic.Offset, error) {
	p := l.part(id)
	if p == nil {
		return 0, nil
	}
	low, end := p.bounds()
	for _, s := range l.set.segments() {
		e, ok := s.extent(id)
		switch {
		case !ok || e.Next <= low:
		case e.LastMs < beforeMs:
			low = e.Next
		case e.FirstMs >= beforeMs:
			return max(low, e.Base), nil
		default:
			return l.searchCold(id, max(low, e.Base), e.Next, beforeMs)
		}
	}
	_, first, _ := p.searchTail(beforeMs) // the remaining records are only in memory
	return min(max(low, first), end), nil
}

// LowOffsetBySize returns the low offset that keeps at most keep bytes of the newest batches. It always keeps the
// newest value, so the limit is exact to about one value of 256 KiB. Short batches count in full.
func (l *Log) LowOffsetBySize(id topic.PartitionID, keep uint64) (topic.Offset, error) {
	p := l.part(id)
	if p == nil {
		return 0, nil
	}
	list := l.set.segments()
	low, end := p.bounds()
	stored := low
	for _, s := range list {
		if e, ok := s.extent(id); ok {
			stored = max(stored, e.Next)
		}
	}
	left, at := p.newest(stored, keep)
	if left == 0 && at > stored {
		return min(at, end), nil
	}
	for i := len(list) - 1; i >= 0; i-- {
		e, ok := list[i].extent(id)
		switch {
		case !ok:
			continue
		case e.Next <= low:
			return low, nil
		case e.Bytes <= left:
			left -= e.Bytes
			continue
		}
		at, err := l.boundary(list[i], e, left, end)
		return max(low, at), err
	}
	return low, nil
}

// PartitionBytes returns the size of a partition's readable batches. For a segment whose first records are trimmed, it
// assumes that all records have the same size.
func (l *Log) PartitionBytes(id topic.PartitionID) (bytes uint64) {
	p := l.part(id)
	if p == nil {
		return 0
	}
	stored, _ := p.bounds()
	for _, s := range l.set.segments() {
		if e, ok := s.extent(id); ok && e.Next > stored {
			bytes, stored = bytes+e.bytesFrom(stored), e.Next
		}
	}
	const all = 1 << 62
	left, _ := p.newest(stored, all)
	return bytes + all - left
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
// insufficient, left is 0, and at is the oldest batch that still fits.
func (p *part) newest(stored topic.Offset, keep uint64) (left uint64, at topic.Offset) {
	p.mu.Lock()
	defer p.mu.Unlock()
	left, at = keep, p.end
	for i := len(p.tail) - 1; i >= 0 && p.tail[i].Base >= stored; i-- {
		size := uint64(len(p.tail[i].Raw))
		if size > left && i < len(p.tail)-1 {
			return 0, at
		}
		left, at = left-min(size, left), p.tail[i].Base
	}
	return left, at
}

// boundary returns the offset in an extent from which on it has at most keep bytes.
func (l *Log) boundary(s *segment, e Extent, keep uint64, end topic.Offset) (at topic.Offset, err error) {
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
		for it.Seek(key(e.Partition, e.Next)); it.Valid(); it.Next() {
			size := fullBytes(it.Item())
			newest := at == e.Next && e.Next == end
			if size > keep && !newest {
				return nil
			}
			keep, at = keep-min(size, keep), baseOf(it.Item().Key())
		}
		return nil
	})
	return at, l.noteDamage(s, err)
}
