package group

import (
	"errors"
	"math"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/broker/internal/readbudget"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tier"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

const (
	lookaheadRecords = 1_024       // read ahead per partition before leasing; 16 bytes each
	lookaheadShort   = 16          // the same while memory is short
	lookaheadRetry   = time.Second // after an error
	lookaheadBytes   = 256 << 10   // of one read
)

// needsLookahead reports whether the coordinator must read a group's records before it assigns them.
func needsLookahead(spec *state.GroupSpec) bool {
	return spec.Order == protocol.OrderKey || len(spec.Filters) > 0
}

// lookahead is the state of a coordinator's reads: it decides by keys and headers. The loop owns it.
type lookahead struct {
	waiter *storage.Waiter // for a record that is not readable yet; nil = none

	downloads map[topic.PartitionID]*tier.Pending // for which partitions wait
}

// waits reports whether a partition waits for the bucket.
func (l *lookahead) waits(id topic.PartitionID) bool {
	if p := l.downloads[id]; p != nil && p.IsDone() {
		delete(l.downloads, id)
	}
	return l.downloads[id] != nil
}

// expects reports whether records are about to arrive from the bucket.
func (l *lookahead) expects() bool {
	for id, p := range l.downloads {
		if l.waits(id) && p.Cause == nil {
			return true
		}
	}
	return false
}

// unmarkedLocked returns a record that was not read yet and that a member could take.
func (c *coordinator) unmarkedLocked(now time.Time, view *state.View, a *lookahead) (r lease.Record, ok bool) {
	if !c.table.AwaitsMarks() || len(c.skipped.list) >= state.SettleItemsMax {
		return r, false
	}

	for _, m := range c.members {
		held, active := c.table.Held(m.Name)
		if !m.takes() || held >= m.Window || c.mayLeaseLocked(m) == 0 ||
			active >= m.demand && m.prefetch(now, active) <= 0 {
			continue
		}

		if may := c.allowedPartitions(m.Principal, view); may != nil {
			ready := func(id topic.PartitionID) bool { return !a.waits(id) && may(id) }
			if r, ok = c.table.Unmarked(c.source(view), ready); ok {
				return r, true
			}
		}
	}

	return r, false
}

// lookAhead reads the records from r on, and marks them in the table. It returns when to read again. Zero means that a
// signal follows.
func (c *coordinator) lookAhead(a *lookahead, g *state.Group, r lease.Record) (again time.Time) {
	a.cancel(c.options.Store)

	memory, closed := c.reserveRead(readbudget.ReadBytes(lookaheadBytes, c.options.Replica.View().LargestBatch()))
	if closed != nil {
		return time.Time{}
	}
	defer memory.Release()
	pooled := readBuffers.Get().(*[]byte)
	defer readBuffers.Put(pooled)

	buf, _, _, err := c.options.Store.Read(c.options.Replica.View(), g.CreatedBy, r.Partition, r.Offset, lookaheadBytes,
		(*pooled)[:0])
	*pooled = buf
	switch pending := tier.AsPending(err); {
	case pending != nil: // other partitions go on meanwhile
		a.downloads[r.Partition] = pending
		pending.Then(c.signal)
		c.signal()
		return time.Time{}
	case errors.Is(err, storage.ErrTrimmed), errors.Is(err, storage.ErrClosed): // the state will know
		return time.Now().Add(RetryDelay)
	case err == nil && len(buf) == 0: // the state has it before it is readable
		a.waiter = &storage.Waiter{Partition: r.Partition, From: r.Offset, Wake: c.signal}
		if !c.options.Store.AddWaiter(a.waiter) {
			c.signal()
		}
		return time.Time{}
	}
	if err == nil && c.skipRemoved(buf, r) {
		return time.Time{}
	}
	var marks []lease.Marked
	var reasons []state.SkipReason
	if err == nil {
		marks, reasons, err = c.marks(&g.Spec, buf, r)
	}
	if err != nil {
		c.options.Logger.Error("records of a group cannot be read", "group", c.name, "partition", r.Partition, "offset",
			r.Offset, "error", err)
		if errors.Is(err, storage.ErrCorrupt) || errors.Is(err, batch.ErrCorrupt) {
			c.reportDamage(r.Partition)
		}
		return time.Now().Add(lookaheadRetry)
	}
	c.mu.Lock()
	if c.table.Short && len(marks) > lookaheadShort {
		marks = slices.Clone(marks[:lookaheadShort])
	}
	c.skipExpiredLocked(r, marks, reasons)
	c.table.Learn(r, marks)
	c.skipped.add(r, marks, reasons)
	c.mu.Unlock()
	c.signal()
	return time.Time{}
}

// skipExpiredLocked marks the expired records from one record on as skipped, unless they were delivered in time. A
// settled record keeps its mark, because it may be replayed.
func (c *coordinator) skipExpiredLocked(from lease.Record, marks []lease.Marked, reasons []state.SkipReason) {
	cursor, ok := c.options.Replica.View().Cursor(c.id, from.Partition)
	if !ok {
		return
	}

	for i := range marks {
		if reasons[i] != state.SkipExpired {
			continue
		}

		r := lease.Record{Partition: from.Partition, Offset: from.Offset + topic.Offset(i)}
		if !cursor.Redelivered(r.Offset) && !cursor.Settled(r.Offset) && !c.table.IsInProgress(r) {
			marks[i] = lease.Marked{Mark: lease.Skipped}
		}
	}
}

// reportDamage ends the members that wait for a damaged partition and hold no records.
func (c *coordinator) reportDamage(id topic.PartitionID) {
	view := c.options.Replica.View()
	part, _ := view.Partition(id)
	c.mu.Lock()
	defer c.mu.Unlock()
	for name, m := range c.members {
		if may := c.allowedPartitions(m.Principal, view); may != nil && may(id) && m.Window > 0 && !c.holdsLocked(m) {
			delete(c.members, name)
			m.Receiver.Ended(apierror.Corrupt(part.Topic))
		}
	}
}

// skipRemoved skips in one step a long run of offsets from r on whose records compaction has removed, if there is one.
func (c *coordinator) skipRemoved(buf []byte, r lease.Record) bool {
	var b batch.Batch
	if _, err := batch.Parse(buf, &b); err != nil {
		return false // marks reports it
	}

	removed := b.Removed.From(b.BaseOffset)
	count := uint32(min(removed.NextOut(r.Offset)-r.Offset, skipMax))
	if count < lookaheadRecords {
		return false
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	c.table.Skip(r, count)
	c.skipped.addRange(r, count, gapReason(&b))
	c.signal()
	return true
}

func (l *lookahead) cancel(log *tier.Log) {
	if l.waiter != nil {
		log.RemoveWaiter(l.waiter)
		l.waiter = nil
	}
}

// marks returns the marks of the records in buf, from one record on, and for each a reason to skip it. Expired records
// are left to skipExpiredLocked.
func (c *coordinator) marks(spec *state.GroupSpec, buf []byte, from lease.Record) (marks []lease.Marked,
	reasons []state.SkipReason, err error) {
	view := c.options.Replica.View()
	part, ok := view.Partition(from.Partition)
	if !ok {
		return nil, nil, nil // its topic was deleted just now
	}
	t := view.TopicByIncarnation(part.Incarnation)
	var b batch.Batch

	// skipTo marks the offsets whose records were removed, and reports whether there is room for more marks.
	skipTo := func(at topic.Offset) bool {
		for len(marks) < lookaheadRecords && from.Offset+topic.Offset(len(marks)) < at {
			marks = append(marks, lease.Marked{Mark: lease.Skipped})
			reasons = append(reasons, gapReason(&b))
		}
		return len(marks) < lookaheadRecords
	}
	now := c.options.Replica.LogTimeMs()
	for skipTo(b.End()) && len(buf) > 0 {
		if buf, err = batch.Parse(buf, &b); err != nil {
			return nil, nil, err
		}
		err := b.Each(func(at topic.Offset, r *batch.Record, _ []byte) bool {
			reason := state.SkipNone
			if b.Expired(r, now) {
				reason = state.SkipExpired
			}

			switch {
			case !skipTo(at):
				return false
			case at < from.Offset:
				return true
			case !matches(spec.Filters, r.Headers):
				reason = state.SkipFiltered
				marks = append(marks, lease.Marked{Mark: lease.Skipped})
			case spec.Order == protocol.OrderKey && r.Key != nil:
				moved := len(t.AddedMs) > 0 && topic.PartitionFor(r.Key, t.PartitionsAt(b.TimeMs)) != part.Index
				marks = append(marks, lease.Marked{Mark: c.table.KeyMark(t.Incarnation, r.Key), Rank: rank(b.TimeMs, moved)})
			default:
				marks = append(marks, lease.Marked{Mark: lease.Free})
			}
			reasons = append(reasons, reason)
			return true
		})
		if err != nil {
			return nil, nil, err
		}
	}
	lowest := int64(math.MaxInt64)
	for i := len(marks) - 1; i >= 0; i-- { // no record may hold up a later one that has a lower rank
		if marks[i].Rank > 0 {
			lowest = min(lowest, marks[i].Rank)
			marks[i].Rank = lowest
		}
	}
	return marks, reasons, nil
}

// rank orders the records of a topic by their append time. Within a millisecond, a record whose key had then moved to
// another partition comes first.
func rank(timeMs int64, moved bool) int64 {
	if moved {
		return 2 * timeMs
	}
	return 2*timeMs + 1
}

// matches reports whether each filter matches one of the headers.
func matches(filters []protocol.HeaderFilter, headers batch.Headers) bool {
	for _, f := range filters {
		if !slices.ContainsFunc(headers, func(h batch.Header) bool { return f.Matches(h.Name, h.Value) }) {
			return false
		}
	}
	return true
}
