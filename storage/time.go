package storage

import (
	"fmt"
	"sort"

	"github.com/dgraph-io/badger/v4"

	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// OffsetAt returns the offset of the first record that was appended at or after timeMs (unix ms), or the end of the
// partition if there is none. Append times never decrease, so it uses a binary search. Errors wrap ErrCorrupt.
func (l *Log) OffsetAt(id topic.PartitionID, timeMs int64) (topic.Offset, error) {
	p := l.part(id)
	if p == nil {
		return 0, nil
	}
	low, behind, inMemory := p.searchTail(timeMs)
	if inMemory {
		return behind, nil
	}
	return l.searchCold(id, low, behind, timeMs)
}

// searchTail returns the first batch of the tail that was appended at or after timeMs, or the end. found is false if
// older batches, in [low, first), may match as well.
func (p *part) searchTail(timeMs int64) (low, first topic.Offset, found bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	i := sort.Search(len(p.tail), func(i int) bool { return p.tail[i].TimeMs >= timeMs })
	first = p.end
	if i < len(p.tail) {
		first = p.tail[i].Base
	}
	return p.low, first, i > 0 || first == p.low
}

// searchCold returns the first batch in [low, behind) that was appended at or after timeMs, or behind.
func (l *Log) searchCold(id topic.PartitionID, low, behind topic.Offset, timeMs int64) (topic.Offset, error) {
	for low < behind {
		middle := low + (behind-low)/2
		b, err := l.batchAt(id, middle)
		if err != nil {
			return 0, err
		}
		if b.TimeMs >= timeMs {
			behind = b.BaseOffset
		} else {
			low = b.End()
		}
	}
	return behind, nil
}

// batchAt reads the header of the batch that contains offset from its segment.
func (l *Log) batchAt(id topic.PartitionID, offset topic.Offset) (m batch.Meta, err error) {
	s, db, _, err := l.enter(id, offset)
	if err != nil {
		return m, err
	}
	defer s.leave()
	err = s.view(db, func(txn *badger.Txn) error {
		item, err := find(txn, id, offset)
		if err != nil {
			return fmt.Errorf("%w: %w", ErrCorrupt, err)
		}
		return item.Value(func(value []byte) (err error) { m, err = s.batchIn(value, id, offset); return err })
	})
	if err != nil {
		return m, fmt.Errorf("read partition %d at %d, in segment %s: %w", id, offset, s.name(), l.noteDamage(s, err))
	}
	return m, nil
}

// batchIn returns the batch in a value that contains offset.
func (s *segment) batchIn(value []byte, id topic.PartitionID, offset topic.Offset) (batch.Meta, error) {
	var b batch.Batch
	for publishers := s.publishers(); ; {
		rest, err := publishers.Parse(value, &b)
		if err != nil {
			return batch.Meta{}, fmt.Errorf("%w: %w", ErrCorrupt, err)
		}
		if b.Partition != id || b.BaseOffset > offset {
			return batch.Meta{}, fmt.Errorf("%w: batch of partition %d at %d", ErrCorrupt, b.Partition, b.BaseOffset)
		}
		if b.End() > offset {
			return b.Meta, nil
		}
		value = rest
	}
}
