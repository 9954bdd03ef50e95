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
	p := l.partition(id)
	if p == nil {
		return 0, nil
	}

	low, end, inMemory := p.searchTail(timeMs)
	if inMemory {
		return end, nil
	}
	return l.searchCold(id, low, end, timeMs)
}

// TimeSpan says that no record from Base to Next-1 has a timestamp above MaxMs; see batch.MaxTimestamp.
type TimeSpan struct {
	Base, Next topic.Offset
	MaxMs      int64

	aheadMs int64 // as in Extent
}

// unknownMs is a bound that excludes nothing.
const unknownMs = math.MaxInt64

// SearchFrom returns the offset in a span at which a search for the timestamp timeMs can start: no earlier record of
// the span has that timestamp or a later one. timeMs must not be negative.
//
// Timestamps are not ordered, but append times are, and no timestamp is more than s.aheadMs ahead of its append time.
// That bound is usually small, so a binary search by append time mostly gets close to the first match.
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
	p := l.partition(id)
	if p == nil {
		return nil
	}

	from, _ := p.bounds()

	// add covers the offsets up to next, unless they are trimmed or already covered.
	add := func(next topic.Offset, maxMs, aheadMs int64) {
		if next > from {
			spans = append(spans, TimeSpan{from, next, maxMs, aheadMs})
			from = next
		}
	}

	for _, s := range l.set.segments() {
		if e, ok := s.extent(id); ok {
			add(e.Base, unknownMs, unknownMs) // a gap before the extent, if there is one
			add(e.Next, e.MaxMs, e.AheadMs)
		}
	}

	unwritten := p.tailFrom(from)
	add(unwritten.Base, unknownMs, unknownMs)
	add(unwritten.Next, unwritten.MaxMs, unknownMs)
	return spans
}

// tailFrom returns the span of the batches in memory that end after an offset.
func (p *partition) tailFrom(from topic.Offset) TimeSpan {
	p.mu.Lock()
	defer p.mu.Unlock()
	span := TimeSpan{Base: p.end, Next: p.end}
	for i := len(p.tail) - 1; i >= 0 && p.tail[i].End() > from; i-- {
		span.Base = p.tail[i].Base
		span.MaxMs = max(span.MaxMs, batch.MaxTimestamp(p.tail[i].Raw))
	}
	return span
}

// searchTail returns the first batch of the tail that was appended at or after timeMs, or the end. found is false if
// older batches, in [low, first), may match as well.
func (p *partition) searchTail(timeMs int64) (low, first topic.Offset, found bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	i := sort.Search(len(p.tail), func(i int) bool { return p.tail[i].TimeMs >= timeMs })
	first = p.end
	if i < len(p.tail) {
		first = p.tail[i].Base
	}
	return p.low, first, i > 0 || first == p.low
}

// searchCold returns the base offset of the first batch in [low, end) that was appended at or after timeMs, or end.
func (l *Log) searchCold(id topic.PartitionID, low, end topic.Offset, timeMs int64) (topic.Offset, error) {
	for low < end {
		b, err := l.batchBetween(id, low, end)
		if err != nil {
			return 0, err
		}
		if b.TimeMs >= timeMs {
			end = b.BaseOffset
		} else {
			low = b.End()
		}
	}
	return end, nil
}

// batchBetween reads the batch in the middle of [low, end). If that is damaged, it tries others towards both ends, so
// that damage far from the result does not fail a search.
func (l *Log) batchBetween(id topic.PartitionID, low, end topic.Offset) (b batch.Batch, err error) {
	for step := (end - low) / 2; ; step /= 2 {
		for _, at := range [...]topic.Offset{low + step, end - 1 - step} {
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
