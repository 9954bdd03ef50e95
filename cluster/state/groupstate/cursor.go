package groupstate

import (
	"iter"
	"math"
	"sync"

	"github.com/RoaringBitmap/roaring/v2"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Cursor is the position of a group in one partition: every record below AckFloor is settled, and some above it. A
// Cursor in a View never changes; any number of goroutines may use its methods.
type Cursor struct {
	AckFloor topic.Offset
	Lost     uint64 // unsettled or parked records that retention deleted, or that were given up in the tier
	Retries  uint64 // deliveries that failed
	Dead     uint64 // records that became dead letters or were parked
	Replays  uint64 // dead records that were replayed

	Skipped    SkipCounts // from cluster version 2 on
	recentLoss recentLoss // from cluster version 4 on

	start       topic.Offset           // where the group started; it never got the records below
	base        topic.Offset           // the offset of bit 0 of acked; AckFloor-base fits in 32 bits
	acked       *roaring.Bitmap        // the settled records above AckFloor; nil if there are none
	ranges      int                    // the number of runs of consecutive bits in acked
	attempts    *sparse[Attempt]       // the unsettled records whose delivery has failed or was postponed
	interrupted *sparse[interruption]  // the other unsettled records that a worker has started
	parked      *sparse[ParkedRecord]  // dead records that are not in a dead-letter topic
	replays     *sparse[pendingReplay] // settled records to deliver again, listed because AckFloor cannot fall
	holders     *sparse[Holder]        // the unsettled records that have a detached lease
	deadLetters *sparse[deadLetterRef] // in a queue, the dead letters of its records; some may be settled
	edit        *edit                  // the token with which this copy changes its sparse maps in place
}

// pendingReplay is the empty value for a settled record that will be delivered again.
type pendingReplay struct{}

// The approximate memory of a cursor, and of one range of settled records, in bytes.
const (
	positionBytes = 400
	rangeBytes    = 8
)

func (a Attempt) size() int      { return 40 + len(a.Reason) }
func (p ParkedRecord) size() int { return 48 + len(p.Reason) }
func (pendingReplay) size() int  { return 8 }

// RecordBytes estimates the memory of the cursor's state for single records. Limits depend on it, so it uses fixed
// sizes that are the same on every node.
func (c *Cursor) RecordBytes() int {
	return rangeBytes*c.ranges + c.attempts.size() + c.parked.size() + c.replays.size() + c.holders.size() +
		c.deadLetters.size() + c.interrupted.size()
}

// Attempt describes a record whose delivery failed or was postponed.
type Attempt struct {
	Count  uint64 // deliveries so far, including the postponed ones
	DueMs  int64  // not to be delivered again before this log time, unix ms
	Reason string // why the last delivery ended; may be empty

	// From cluster version 2 on.
	Postponed     uint64 // how many of the deliveries were postponed
	LastPostponed bool   // whether the last one was
}

// ParkedRecord is a dead record that stays in its topic. It counts as settled.
type ParkedRecord struct {
	Count  uint64 // the number of deliveries
	AtMs   int64  // log time, unix ms
	Reason string
}

// settledAheadMax is how far above the ack floor a record can be settled. The bitmap has only 32-bit positions.
const settledAheadMax = 1 << 31

// Start returns the offset at which the group has started. It never got the records below.
func (c *Cursor) Start() topic.Offset { return c.start }

// Settled reports whether a record needs no delivery any more.
func (c *Cursor) Settled(at topic.Offset) bool { return c.settledOnce(at) && !c.IsReplay(at) }

// settledOnce reports whether a record has been settled, even if it now waits for a replay.
func (c *Cursor) settledOnce(at topic.Offset) bool {
	if at < c.AckFloor {
		return true
	}
	return c.acked != nil && at-c.base <= math.MaxUint32 && c.acked.Contains(uint32(at-c.base))
}

// SettledAbove yields the settled records above the ack floor as ranges [from, end), in order.
func (c *Cursor) SettledAbove() iter.Seq2[topic.Offset, topic.Offset] {
	return func(yield func(from, end topic.Offset) bool) {
		if c.acked == nil {
			return
		}
		for from, end := range c.acked.Ranges() {
			if !yield(c.base+topic.Offset(from), c.base+topic.Offset(end)) {
				return
			}
		}
	}
}

// NextUnsettled returns the first offset from the given one on that is not Settled. It may be the end of the partition.
func (c *Cursor) NextUnsettled(from topic.Offset) topic.Offset {
	next := max(from, c.AckFloor)

	// A run of settled records may have millions, so it is passed in steps that grow while they fit.
	for step := topic.Offset(1); c.settledOnce(next); {
		if step == 1 || c.Unsettled(next, next+step) == 0 {
			next += step
			step *= 2
		} else {
			step /= 2
		}
	}

	for replay := range sparseFrom(c.replays, from) {
		return min(replay, next)
	}
	return next
}

// SettledCount is the number of settled records above the ack floor.
func (c *Cursor) SettledCount() uint64 {
	if c.acked == nil {
		return 0
	}
	return c.acked.GetCardinality()
}

// Attempt looks up how often a record failed or was postponed.
func (c *Cursor) Attempt(at topic.Offset) Attempt {
	a, _ := sparseGet(c.attempts, at)
	return a
}

// Attempts yields the unsettled records whose delivery failed or was postponed, in order.
func (c *Cursor) Attempts() iter.Seq2[topic.Offset, Attempt] { return sparseFrom(c.attempts, 0) }

// RetryCount is the number of records that Attempts yields.
func (c *Cursor) RetryCount() int { return c.attempts.len() }

// MayHaveRetries is false if no delivery has ever failed, and no record is postponed or interrupted.
func (c *Cursor) MayHaveRetries() bool {
	return c.Retries > 0 || c.attempts.len()+c.interrupted.len() > 0
}

// Parked yields the parked records, in order.
func (c *Cursor) Parked() iter.Seq2[topic.Offset, ParkedRecord] { return sparseFrom(c.parked, 0) }

// ParkedFrom yields the parked records from an offset on, in order.
func (c *Cursor) ParkedFrom(at topic.Offset) iter.Seq2[topic.Offset, ParkedRecord] {
	return sparseFrom(c.parked, at)
}

// ParkedCount is the number of parked records.
func (c *Cursor) ParkedCount() int { return c.parked.len() }

// OriginalCount returns how many records the cursor lists as the originals of dead letters. Only a queue or a former
// queue has any. Some of those dead letters may have been replayed or purged.
func (c *Cursor) OriginalCount() int { return c.deadLetters.len() }

// PendingReplays yields the settled records that will be delivered again, in order.
func (c *Cursor) PendingReplays() iter.Seq[topic.Offset] {
	return func(yield func(topic.Offset) bool) {
		for at := range sparseFrom(c.replays, 0) {
			if !yield(at) {
				return
			}
		}
	}
}

// PendingReplayCount is the number of records that PendingReplays yields.
func (c *Cursor) PendingReplayCount() int { return c.replays.len() }

// Redelivered reports whether a record has started before and will be delivered again. Such a record does not expire: a
// time to live limits only the wait for the first start.
func (c *Cursor) Redelivered(at topic.Offset) bool {
	return c.IsReplay(at) || c.Attempt(at).Count > 0 || c.isInterrupted(at)
}

// RedeliversFrom reports whether Redelivered is true of any record from an offset on.
func (c *Cursor) RedeliversFrom(at topic.Offset) bool {
	for range sparseFrom(c.attempts, at) {
		return true
	}
	for range sparseFrom(c.replays, at) {
		return true
	}
	for range sparseFrom(c.interrupted, at) {
		return true
	}
	return false
}

// IsReplay reports whether a record was settled, and is to be delivered again.
func (c *Cursor) IsReplay(at topic.Offset) bool {
	_, ok := sparseGet(c.replays, at)
	return ok
}

// Pending is the number of unsettled records below end.
func (c *Cursor) Pending(end topic.Offset) uint64 {
	return uint64(end-c.AckFloor) - c.SettledCount() + uint64(c.PendingReplayCount())
}

// Unsettled is the number of offsets in [from, end) that were never settled. from is at least AckFloor.
func (c *Cursor) Unsettled(from, end topic.Offset) uint64 {
	if c.acked == nil || from-c.base > math.MaxUint32 {
		return uint64(end - from)
	}
	return uint64(end-from) - c.acked.CardinalityInRange(uint64(from-c.base), uint64(end-c.base))
}

// trimmed returns c without the records below low, which retention has deleted. Unsettled and parked records among them
// count as lost. Trimming a partition does not update its cursors; this function does so whenever one is read.
func (c *Cursor) trimmed(low topic.Offset) *Cursor {
	hasRecordsBelow := anyBelow(c.attempts, low) || anyBelow(c.parked, low) || anyBelow(c.replays, low) ||
		anyBelow(c.holders, low) || anyBelow(c.deadLetters, low) || anyBelow(c.interrupted, low)
	if c.AckFloor >= low && !hasRecordsBelow {
		return c
	}

	trimmed := c.copy()
	if trimmed.AckFloor < low {
		trimmed.Lost += uint64(low - trimmed.AckFloor)
		if trimmed.acked != nil {
			trimmed.Lost -= trimmed.acked.CardinalityInRange(0, uint64(low-trimmed.base))
		}

		// Settling an empty range drops the bits below the new floor, and raises the floor further if settled records follow
		// it. So every range that begins up to the new floor is gone.
		trimmed.AckFloor = low
		trimmed.settle(low, low)

		trimmed.ranges = c.ranges
		for from := range c.SettledAbove() {
			if from > low {
				break
			}
			trimmed.ranges--
		}
	}

	trimmed.holders = sparseWithout(trimmed.holders, trimmed.edit, 0, low)
	trimmed.deadLetters = sparseWithout(trimmed.deadLetters, trimmed.edit, 0, low)
	trimmed.attempts = sparseWithout(trimmed.attempts, trimmed.edit, 0, low)
	trimmed.interrupted = sparseWithout(trimmed.interrupted, trimmed.edit, 0, low)

	// Parked records and pending replays were settled once, so the count above has not included them.
	before := trimmed.parked.len() + trimmed.replays.len()
	trimmed.parked = sparseWithout(trimmed.parked, trimmed.edit, 0, low)
	trimmed.replays = sparseWithout(trimmed.replays, trimmed.edit, 0, low)
	trimmed.Lost += uint64(before - trimmed.parked.len() - trimmed.replays.len())
	return trimmed
}

// cloneMu serializes the cloning of bitmaps. With copy-on-write, Clone writes flags into its source, and many readers
// of a view may copy the same cursor at once. No other operation on a shared bitmap touches those flags.
var cloneMu sync.Mutex

// copy returns a cursor that the caller may change. The bitmap and the sparse maps are copied lazily, on write.
func (c *Cursor) copy() *Cursor {
	n := *c
	n.edit = new(edit)
	if n.acked != nil {
		cloneMu.Lock()
		n.acked = n.acked.Clone()
		cloneMu.Unlock()
	}
	return &n
}

// settle marks the records [from, end) as settled and raises the ack floor if possible. c must be a copy.
func (c *Cursor) settle(from, end topic.Offset) {
	c.holders = sparseWithout(c.holders, c.edit, from, end)
	c.interrupted = sparseWithout(c.interrupted, c.edit, from, end)

	from = max(from, c.AckFloor)
	switch {
	case from < end && c.acked == nil && from == c.AckFloor:
		// Records that are settled in order need no bitmap.
		c.AckFloor = end
	case from < end:
		c.extendBitmap(end)
		c.ranges += 1 - c.rangesIn(from, end) // The new range absorbs all ranges that it touches.
		c.acked.AddRange(uint64(from-c.base), uint64(end-c.base))
	}

	c.prune()
	if c.acked == nil {
		return
	}

	// If the first range begins at the floor, the floor moves to its end. The bitmap's NextAbsentValue is of no use here:
	// its result is wrong at the end of a block of 65,536 bits.
	for from, end := range c.SettledAbove() {
		if from == c.AckFloor {
			c.AckFloor = end
			c.ranges--
			c.prune()
		}
		return
	}
}

// rangesIn counts the ranges of settled records that overlap or touch [from, end).
func (c *Cursor) rangesIn(from, end topic.Offset) (n int) {
	has := func(at topic.Offset) bool {
		return at >= c.base && at-c.base <= math.MaxUint32 && c.acked.Contains(uint32(at-c.base))
	}

	switch {
	case c.acked == nil:
		return 0
	case end-from == 1 && has(from): // A single record is the usual case, and needs no allocation.
		return 1
	case end-from == 1:
		if has(from - 1) {
			n++
		}
		if has(end) {
			n++
		}
		return n
	}

	// Widen the range by one offset on each side, so that it also meets the ranges that only touch it.
	firstBit := max(from-1, c.base) - c.base
	endBit := min(end+1-c.base, math.MaxUint32+1)
	if firstBit < endBit {
		near := roaring.New()
		near.AddRange(uint64(firstBit), uint64(endBit))
		near.And(c.acked)
		for range near.Ranges() {
			n++
		}
	}

	return n
}

// prune drops the bits below the ack floor.
func (c *Cursor) prune() {
	if c.acked == nil {
		return
	}
	c.acked.RemoveRange(0, uint64(c.AckFloor-c.base))
	if c.acked.IsEmpty() {
		c.acked = nil
	}
}

// extendBitmap makes the bitmap able to hold the records below end. If 32 bits do not reach that far, it moves the base
// up to the ack floor.
func (c *Cursor) extendBitmap(end topic.Offset) {
	switch {
	case c.acked == nil:
		c.base = c.AckFloor
		c.acked = roaring.New()
		c.acked.SetCopyOnWrite(true)
	case end-c.base > math.MaxUint32:
		c.acked = roaring.AddOffset64(c.acked, -int64(c.AckFloor-c.base))
		c.acked.SetCopyOnWrite(true)
		c.base = c.AckFloor
	}
}

// noteRetry notes that a delivery failed or was postponed. It ignores a repeated or late report. c must be a copy.
func (c *Cursor) noteRetry(at topic.Offset, a Attempt) {
	old := c.Attempt(at)
	if c.Settled(at) || old.Count >= a.Count {
		return
	}

	a.Postponed = old.Postponed
	if a.LastPostponed {
		a.Postponed++
	} else {
		c.Retries++
	}

	c.holders = sparseWithout(c.holders, c.edit, at, at+1)
	c.interrupted = sparseWithout(c.interrupted, c.edit, at, at+1)
	c.attempts = sparseWith(c.attempts, c.edit, at, a)
}

// forget drops the attempts and pending replays of the settled records [from, end). c must be a copy.
func (c *Cursor) forget(from, end topic.Offset) {
	c.attempts = sparseWithout(c.attempts, c.edit, from, end)
	c.replays = sparseWithout(c.replays, c.edit, from, end)
}

// replayParked schedules a parked record for delivery. It returns false if the record is not parked. c must be a copy.
func (c *Cursor) replayParked(at topic.Offset) bool {
	if c.dropParked(at, at+1) == 0 {
		return false
	}
	c.replaySettled(at)
	return true
}

// replaySettled schedules a settled record for delivery, with its attempts counted from 0. c must be a copy.
func (c *Cursor) replaySettled(at topic.Offset) {
	if c.Settled(at) {
		c.replays = sparseWith(c.replays, c.edit, at, pendingReplay{})
		c.Replays++
	}
}

// dropParked forgets the parked records of [from, end) and returns their number. c must be a copy.
func (c *Cursor) dropParked(from, end topic.Offset) uint64 {
	before := c.parked.len()
	c.parked = sparseWithout(c.parked, c.edit, from, end)
	return uint64(before - c.parked.len())
}

func anyBelow[T sized](s *sparse[T], low topic.Offset) bool { return s.len() > 0 && s.first() < low }
