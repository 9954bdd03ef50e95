package group

import (
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/broker/internal/request"
	"github.com/waxwing-mq/waxwing/internal/state"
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

// add notes the skipped records among the marks from r on.
func (s *skippedRecords) add(r lease.Record, marks []lease.Marked) {
	for i, mark := range marks {
		if mark.Mark == lease.Skipped {
			s.addRange(lease.Record{Partition: r.Partition, Offset: r.Offset + topic.Offset(i)}, 1)
		}
	}
}

// addRange notes count skipped records from r on.
func (s *skippedRecords) addRange(r lease.Record, count uint32) {
	if last := len(s.list) - 1; last >= 0 && extends(&s.list[last], r) && s.list[last].Count+count <= skipMax {
		s.list[last].Count += count
		return
	}
	s.list = append(s.list, state.Settlement{Op: state.SettleAck, Partition: r.Partition, Offset: r.Offset, Count: count})
}

// settleSkipped settles skipped records, and returns when to try again. Zero means that a signal follows.
func (l *coordinator) settleSkipped() time.Time {
	l.mu.Lock()
	now := time.Now()
	if len(l.skipped.list) == 0 || l.skipped.sending || now.Before(l.skipped.after) {
		defer l.mu.Unlock()
		return l.skipped.after
	}
	n := min(len(l.skipped.list), state.SettleItemsMax)
	items := l.skipped.list[:n:n]
	l.skipped.list, l.skipped.sending, l.skipped.after = l.skipped.list[n:], true, time.Time{}
	l.mu.Unlock()
	l.propose(l.options.Identity.Self().Principal, [32]byte{}, items, func(fail *request.Error, _ uint64) {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.skipped.sending = false; fail != nil {
			l.skipped.list, l.skipped.after = append(items, l.skipped.list...), time.Now().Add(lookaheadRetry)
		}
		l.signal()
	})
	return time.Time{}
}
