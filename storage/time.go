package storage

import (
	"errors"
	"math"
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

// TimeSpan says that no record from Base to Next-1 has a timestamp above MaxMs; see batch.MaxTimestamp.
type TimeSpan struct {
	Base, Next topic.Offset
	MaxMs      int64

	aheadMs int64 // as in Extent
}

// unknownMs is a bound that excludes nothing.
const unknownMs = math.MaxInt64

// SearchFrom returns an offset of a span before which no record has a timestamp of timeMs or more, which must not be
// negative. Timestamps are rarely far ahead of append times, so a binary search mostly gets close to the first match.
func (l *Log) SearchFrom(id topic.PartitionID, s TimeSpan, timeMs int64) (topic.Offset, error) {
	if timeMs <= s.aheadMs {
		return s.Base, nil
	}
	at, err := l.searchCold(id, s.Base, s.Next, timeMs-s.aheadMs)
	return max(at, s.Base), err
}

// TimeSpans covers the readable offsets of a partition, in order, with about one span for each segment. It does not
// read from disk. Offsets that no segment has get the largest possible time, so that a search meets the damage.
func (l *Log) TimeSpans(id topic.PartitionID) (spans []TimeSpan) {
	p := l.part(id)
	if p == nil {
		return nil
	}

	from, _ := p.bounds()
	add := func(next topic.Offset, maxMs, aheadMs int64) {
		if next > from {
			spans = append(spans, TimeSpan{from, next, maxMs, aheadMs})
			from = next
		}
	}

	for _, s := range l.set.segments() {
		if e, ok := s.extent(id); ok {
			add(e.Base, unknownMs, unknownMs)
			add(e.Next, e.MaxMs, e.AheadMs)
		}
	}

	unwritten := p.tailFrom(from)
	add(unwritten.Base, unknownMs, unknownMs)
	add(unwritten.Next, unwritten.MaxMs, unknownMs)
	return spans
}

// tailFrom returns the span of the batches in memory that end after an offset.
func (p *part) tailFrom(from topic.Offset) TimeSpan {
	p.mu.Lock()
	defer p.mu.Unlock()
	span := TimeSpan{Base: p.end, Next: p.end}
	for i := len(p.tail) - 1; i >= 0 && p.tail[i].End() > from; i-- {
		span.Base, span.MaxMs = p.tail[i].Base, max(span.MaxMs, batch.MaxTimestamp(p.tail[i].Raw))
	}
	return span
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
