package groupstate

import (
	"math"

	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// SkipReason says why the broker settles a record that no member has handled. Values are stable for ever.
type SkipReason uint8

// Reasons to skip a record.
const (
	SkipNone     SkipReason = 0 // nothing is counted: a member has handled the record, or the offset never had one
	SkipExpired  SkipReason = 1 // its time to live ended before its first delivery
	SkipFiltered SkipReason = 2 // it does not match the group's filters
	SkipRemoved  SkipReason = 3 // compaction or erasure has removed it
)

// SkipCounts are the numbers of records that a group has skipped in a partition, by reason.
type SkipCounts struct {
	Expired, Filtered, Removed uint64
}

func (s *SkipCounts) item(f *codec.Fields) {
	checkpoint.Tag(f, skipCountsTag)
	f.Uints(&s.Expired, &s.Filtered, &s.Removed)
}

// SettleSkipped acknowledges records as Settle does, and counts them under their Settlement.Skipped. Records that are
// settled already are not counted, so the command can be repeated.
type SettleSkipped struct {
	Group  topic.Name
	ID     topic.GroupID
	Resets uint64
	Items  []Settlement // all with SettleAck
}

func (c *SettleSkipped) Fields(f *codec.Fields) {
	codec.Str(f, &c.Group, topic.MaxBytes)
	codec.Uint(f, &c.ID)
	codec.Uint(f, &c.Resets)
	codec.Packed(f, &c.Items, SettleItemsMax, skippedFields)
}

func skippedFields(s *Settlement, f *codec.Fields) {
	if f.Reading() {
		s.Op = SettleAck
	}

	codec.UintMax(f, &s.Skipped, uint64(SkipRemoved))
	codec.Uint(f, &s.Partition)
	codec.UintMax(f, &s.Offset, math.MaxInt64)
	codec.UintMax(f, &s.Count, settledAheadMax)
	f.Require(s.Count > 0, codec.ErrCount)
}

// SettleSkipped applies the command.
func (m *Machine) SettleSkipped(c *SettleSkipped, e *apply.Effects) apply.Result {
	return m.Settle(&Settle{Group: c.Group, ID: c.ID, Resets: c.Resets, Items: c.Items}, e)
}

// undelivered counts the records of a range that still need a delivery.
func (c *Cursor) undelivered(r topic.OffsetRange) (count uint64) {
	if r.End > c.AckFloor {
		count = c.Unsettled(max(r.From, c.AckFloor), r.End)
	}

	for at := range sparseFrom(c.replays, r.From) {
		if at >= r.End {
			break
		}
		count++
	}

	return count
}

// countSkipped counts the undelivered records of a range. Those that were given up in the tier, which may be nil, count
// as lost. c must be a copy.
func (c *Cursor) countSkipped(reason SkipReason, skipped topic.OffsetRange, tier *tierstate.Tier) {
	count := c.undelivered(skipped)

	for _, givenUp := range tier.LostFrom(skipped.From) {
		if givenUp.From >= skipped.End {
			break
		}

		lost := c.undelivered(skipped.Overlap(givenUp))
		c.Lost += lost
		count -= lost
	}

	switch reason {
	case SkipExpired:
		c.Skipped.Expired += count
	case SkipFiltered:
		c.Skipped.Filtered += count
	case SkipRemoved:
		c.Skipped.Removed += count
	}
}
