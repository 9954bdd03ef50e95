package storage

import (
	"errors"
	"sort"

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
		b, err := l.batchBetween(id, low, behind)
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

// batchBetween reads the batch in the middle of [low, behind). If that is damaged, it tries others towards both ends.
func (l *Log) batchBetween(id topic.PartitionID, low, behind topic.Offset) (b batch.Batch, err error) {
	for step := (behind - low) / 2; ; step /= 2 {
		for _, at := range [...]topic.Offset{low + step, behind - 1 - step} {
			var raw []byte
			if raw, _, _, err = l.readCold(id, at, 0, nil); err == nil {
				_, err = batch.Parse(raw, &b)
			}
			if !errors.Is(err, ErrCorrupt) {
				return b, err
			}
		}
		if step == 0 {
			return b, err
		}
	}
}
