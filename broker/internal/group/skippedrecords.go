package group

import (
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// skippedRecords are records that no member receives, and that are still to be settled, as ranges. One command is in
// flight at a time. Meanwhile, neighbouring ranges are merged.
type skippedRecords struct {
	list    []state.Settlement
	sending bool
	after   time.Time // earliest retry after a failed command
}

// skipMax is the most records of one range.
const skipMax = 1 << 30

// Reasons of the acknowledgements with which the node of a member skips leased records. A leader of 0.1.0 ignores them.
const (
	ReasonExpired = "expired"
	ReasonRemoved = "removed"
)

// skipReasonOf returns what an acknowledgement counts as.
func skipReasonOf(s *protocol.Settlement) state.SkipReason {
	switch s.Reason {
	case ReasonExpired:
		return state.SkipExpired
	case ReasonRemoved:
		return state.SkipRemoved
	}
	return state.SkipNone
}

// gapReason says why offsets of a batch have no record. Those that a transaction has left empty never had one.
func gapReason(b *batch.Batch) state.SkipReason {
	if b.Flags&batch.Void != 0 {
		return state.SkipNone
	}
	return state.SkipRemoved
}

// countsSkipped reports whether settlements need the command SettleSkipped. Skipped records are never settled together
// with anything but acknowledgements.
func countsSkipped(items []state.Settlement) (counts bool) {
	for i := range items {
		if items[i].Op != state.SettleAck {
			return false
		}
		counts = counts || items[i].Skipped != state.SkipNone
	}
	return counts
}

// add notes the skipped records among the marks from r on. There is a reason for each mark.
func (s *skippedRecords) add(r lease.Record, marks []lease.Marked, reasons []state.SkipReason) {
	for i, mark := range marks {
		if mark.Mark == lease.Skipped {
			s.addRange(lease.Record{Partition: r.Partition, Offset: r.Offset + topic.Offset(i)}, 1, reasons[i])
		}
	}
}

// addRange notes count skipped records from r on.
func (s *skippedRecords) addRange(r lease.Record, count uint32, reason state.SkipReason) {
	last := len(s.list) - 1
	if last >= 0 && extends(&s.list[last], r, reason) && s.list[last].Count+count <= skipMax {
		s.list[last].Count += count
		return
	}
	s.list = append(s.list, state.Settlement{Op: state.SettleAck, Partition: r.Partition, Offset: r.Offset, Count: count,
		Skipped: reason})
}

// settleSkipped settles skipped records, and returns when to try again. Zero means that a signal follows.
func (c *coordinator) settleSkipped() time.Time {
	c.mu.Lock()
	now := time.Now()
	if len(c.skipped.list) == 0 || c.skipped.sending || now.Before(c.skipped.after) {
		defer c.mu.Unlock()
		return c.skipped.after
	}

	n := min(len(c.skipped.list), state.SettleItemsMax)
	items := c.skipped.list[:n:n]
	c.skipped.list = c.skipped.list[n:]
	c.skipped.sending = true
	c.skipped.after = time.Time{}
	c.mu.Unlock()

	c.propose(c.options.Identity.Self().Principal, [32]byte{}, items, func(fail *apierror.Error, _ uint64) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.skipped.sending = false
		if fail != nil {
			c.skipped.list, c.skipped.after = append(items, c.skipped.list...), time.Now().Add(lookaheadRetry)
		}
		c.signal()
	})

	return time.Time{}
}
