package state

import (
	"fmt"
	"math"
	"slices"
	"sort"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// TierLostMax is how many separate ranges of a partition can be given up.
const TierLostMax = 1024

// OffsetRange has the offsets from From to End-1.
type OffsetRange struct{ From, End topic.Offset }

// Overlap returns the offsets that are in both ranges.
func (r OffsetRange) Overlap(other OffsetRange) OffsetRange {
	return OffsetRange{max(r.From, other.From), min(r.End, other.End)}
}

// IsEmpty reports whether the range has no offset.
func (r OffsetRange) IsEmpty() bool { return r.From >= r.End }

func (r *OffsetRange) fields(f *codec.Fields) {
	codec.UintMax(f, &r.From, math.MaxInt64)
	codec.UintMax(f, &r.End, math.MaxInt64)
}

// lostFrom returns the ranges that were given up and that end after an offset. t may be nil.
func (t *Tier) lostFrom(at topic.Offset) []OffsetRange {
	if t == nil {
		return nil
	}

	first := sort.Search(len(t.Lost), func(i int) bool { return t.Lost[i].End > at })
	return t.Lost[first:]
}

// NextLost returns the first range that was given up and that ends after an offset. If there is none, the range begins
// after all offsets. t may be nil.
func (t *Tier) NextLost(at topic.Offset) OffsetRange {
	lost := t.lostFrom(at)
	if len(lost) == 0 {
		return OffsetRange{math.MaxInt64, math.MaxInt64}
	}

	return lost[0]
}

// IsLost reports whether an offset was given up. t may be nil.
func (t *Tier) IsLost(at topic.Offset) bool { return t.NextLost(at).From <= at }

// Gone counts the offsets that are below low, or were given up.
func (t *Tier) Gone(low topic.Offset) topic.Offset {
	gone := low
	for _, lost := range t.lostFrom(low) {
		gone += lost.End - max(lost.From, low)
	}

	return gone
}

// GiveUpRecords declares a range of tiered records lost, so that readers skip it. The proposer has checked that none of
// them can be read from the bucket.
type GiveUpRecords struct {
	Name      topic.Name // used only by DescribeChanges
	Partition topic.PartitionID
	Range     OffsetRange
	By        string
}

func (c *GiveUpRecords) fields(f *codec.Fields) {
	codec.Str(f, &c.Name, topic.MaxBytes)
	codec.Uint(f, &c.Partition)
	c.Range.fields(f)
	codec.Str(f, &c.By, principalBytesMax)
}

func (tm *tierMachine) onGiveUpRecords(c *GiveUpRecords, _ *Effects) Result {
	part := tm.m.parts[c.Partition]
	if part == nil || c.Range.IsEmpty() || c.Range.End <= part.low || c.Range.End > part.local() {
		return Result{Status: StatusConflict, Text: "these records are deleted, or not in the bucket"}
	}

	tier := *part.tier
	tier.Lost = withRange(tier.Lost, c.Range)
	if len(tier.Lost) > TierLostMax {
		return Result{Status: StatusConflict,
			Text: fmt.Sprintf("%d ranges of this partition are given up already; purge the oldest records", TierLostMax)}
	}

	part.tier = &tier
	tm.m.markDirty(part)
	return Result{}
}

// withRange returns a copy of the sorted ranges with one added. Ranges that overlap or touch it are merged with it.
func withRange(ranges []OffsetRange, added OffsetRange) []OffsetRange {
	var before, after []OffsetRange
	for _, r := range ranges {
		switch {
		case r.End < added.From:
			before = append(before, r)
		case r.From > added.End:
			after = append(after, r)
		default:
			added = OffsetRange{min(r.From, added.From), max(r.End, added.End)}
		}
	}

	return slices.Concat(before, []OffsetRange{added}, after)
}
