package group

import (
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// skippedRecords are records that no member receives, and that are still to be settled, as ranges. One command is in
// flight at a time. Meanwhile, neighbouring ranges are merged.
type skippedRecords struct {
	list    []groupstate.Settlement
	sending bool
	retryAt time.Time // earliest retry after a failed command
}

// skipMax is the most records of one range.
const skipMax = 1 << 30

// Reasons of the acknowledgements with which the node of a member skips leased records. A leader ignores those that it
// does not know.
const (
	ReasonExpired  = "expired"
	ReasonFiltered = "filtered"
	ReasonRemoved  = "removed"
)

// skipReasonOf returns why an acknowledgement skips its records, or SkipNone for an ordinary one.
func skipReasonOf(s *protocol.Settlement) groupstate.SkipReason {
	switch s.Reason {
	case ReasonExpired:
		return groupstate.SkipExpired
	case ReasonFiltered:
		return groupstate.SkipFiltered
	case ReasonRemoved:
		return groupstate.SkipRemoved
	}
	return groupstate.SkipNone
}

// gapReason says why offsets of a batch have no record. Offsets that a transaction has left empty never had a readable
// record, so they do not count as removed.
func gapReason(b *batch.Batch) groupstate.SkipReason {
	if b.Flags&batch.Void != 0 {
		return groupstate.SkipNone
	}
	return groupstate.SkipRemoved
}

// countsSkipped reports whether settlements need the command SettleSkipped. Skipped records are never settled together
// with anything but acknowledgements.
func countsSkipped(items []groupstate.Settlement) (counts bool) {
	for i := range items {
		if items[i].Op != groupstate.SettleAck {
			return false
		}
		counts = counts || items[i].Skipped != groupstate.SkipNone
	}
	return counts
}

// add notes the skipped records of a scan that starts at r. reasons has one entry for each result.
func (s *skippedRecords) add(r lease.Record, scanned []lease.Scanned, reasons []groupstate.SkipReason) {
	for i, result := range scanned {
		if result.Key == lease.Skipped {
			s.addRange(lease.Record{Partition: r.Partition, Offset: r.Offset + topic.Offset(i)}, 1, reasons[i])
		}
	}
}

// addRange notes count skipped records from r on.
func (s *skippedRecords) addRange(r lease.Record, count uint32, reason groupstate.SkipReason) {
	last := len(s.list) - 1
	if last >= 0 && extends(&s.list[last], r, reason) && s.list[last].Count+count <= skipMax {
		s.list[last].Count += count
		return
	}
	s.list = append(s.list, groupstate.Settlement{Op: groupstate.SettleAck, Partition: r.Partition, Offset: r.Offset,
		Count:   count,
		Skipped: reason})
}

// settleSkipped proposes one command that acknowledges skipped records, so that the ack floor can pass them. It returns
// when the loop should try again; zero means that the loop can wait for a signal.
func (c *coordinator) settleSkipped() time.Time {
	c.mu.Lock()
	now := time.Now()
	if len(c.skipped.list) == 0 || c.skipped.sending || now.Before(c.skipped.retryAt) {
		defer c.mu.Unlock()
		return c.skipped.retryAt
	}

	n := min(len(c.skipped.list), groupstate.SettleItemsMax)
	items := c.skipped.list[:n:n] // The capacity keeps the append below from overwriting the rest of the list.
	c.skipped.list = c.skipped.list[n:]
	c.skipped.sending = true
	c.skipped.retryAt = time.Time{}
	c.mu.Unlock()

	c.propose(c.options.Identity.Self().Principal, [32]byte{}, items, func(fail *apierror.Error, _ uint64) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.skipped.sending = false
		if fail != nil {
			// The table has passed these records, so no later scan would find them again.
			c.skipped.list = append(items, c.skipped.list...)
			c.skipped.retryAt = time.Now().Add(lookaheadRetry)
		}
		c.signal()
	})

	return time.Time{}
}
