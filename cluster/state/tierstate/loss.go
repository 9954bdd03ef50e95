package tierstate

import (
	"math"
	"slices"
	"sort"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// TierLostMax is how many separate ranges of a partition can be given up.
const TierLostMax = 1024

// LostFrom returns the ranges that were given up and that end after an offset. t may be nil.
func (t *Tier) LostFrom(at topic.Offset) []topic.OffsetRange {
	if t == nil {
		return nil
	}

	first := sort.Search(len(t.Lost), func(i int) bool { return t.Lost[i].End > at })
	return t.Lost[first:]
}

// NextLost returns the first range that was given up and that ends after an offset. If there is none, the range begins
// after all offsets. t may be nil.
func (t *Tier) NextLost(at topic.Offset) topic.OffsetRange {
	lost := t.LostFrom(at)
	if len(lost) == 0 {
		return topic.OffsetRange{From: math.MaxInt64, End: math.MaxInt64}
	}

	return lost[0]
}

// IsLost reports whether an offset was given up. t may be nil.
func (t *Tier) IsLost(at topic.Offset) bool { return t.NextLost(at).From <= at }

// Gone counts the offsets that are below low, or were given up.
func (t *Tier) Gone(low topic.Offset) topic.Offset {
	gone := low
	for _, lost := range t.LostFrom(low) {
		gone += lost.End - max(lost.From, low)
	}

	return gone
}

// WithRange returns a copy of the sorted ranges with one added. Ranges that overlap or touch it are merged with it.
func WithRange(ranges []topic.OffsetRange, added topic.OffsetRange) []topic.OffsetRange {
	var before, after []topic.OffsetRange
	for _, r := range ranges {
		switch {
		case r.End < added.From:
			before = append(before, r)
		case r.From > added.End:
			after = append(after, r)
		default:
			added = topic.OffsetRange{From: min(r.From, added.From), End: max(r.End, added.End)}
		}
	}

	return slices.Concat(before, []topic.OffsetRange{added}, after)
}
