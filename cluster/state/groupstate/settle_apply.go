package groupstate

import (
	"fmt"
	"strings"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Settle settles as much as the limits allow. Result.Offsets has the numbers of the items that a limit left out;
// Limit and Text name the last limit.
func (m *Machine) Settle(c *Settle, e *apply.Effects) apply.Result {
	g, r, ok := m.deliveringGroup(c.Group, c.ID, c.Resets)
	if !ok {
		return r
	}

	for i := range c.Items {
		if refusal, ok := m.checkSettlement(g, &c.Items[i]); !ok {
			return refusal
		}
	}

	// Go on after an item that exceeds a limit, because later items may need no memory, or free some.
	for i := range c.Items {
		if refusal, ok := m.settleOne(g, c, &c.Items[i], e); !ok {
			r.Status = refusal.Status
			r.Limit = refusal.Limit
			r.Text = refusal.Text
			r.Offsets = append(r.Offsets, topic.Offset(i))
		}
	}

	return r
}

// deliveringGroup finds the group that has delivered the records of a command. If ok is false, r is the answer.
func (m *Machine) deliveringGroup(name topic.Name, id topic.GroupID, resets uint64) (g *Group, r apply.Result,
	ok bool) {
	if g, r, ok = m.findGroup(name); !ok {
		return nil, r, false
	}

	r.Resets = g.Resets
	if id != g.ID || resets != g.Resets {
		r.Status = apply.StatusConflict
		r.Text = fmt.Sprintf("group %s was reset or created again since these records were delivered", g.Name)
		return nil, r, false
	}
	return g, r, true
}

// checkSettlement checks that a settlement names records that the group can have been given. It is valid even if the
// group has left the topic meanwhile.
func (m *Machine) checkSettlement(g *Group, s *Settlement) (apply.Result, bool) {
	part := m.parts.Find(s.Partition)
	end := s.Offset + topic.Offset(s.Count)
	switch {
	case part == nil: // The topic was deleted, and settleOne skips the item.
	case strings.HasPrefix(string(part.Topic()), "$") || part.Topic() == g.Spec.DeadLetterTopic():
		return apply.Result{Status: apply.StatusInvalid,
			Text: fmt.Sprintf("group %s does not consume topic %s", g.Name, part.Topic())}, false
	case s.Offset >= part.Next() || end > part.Next():
		return apply.Result{Status: apply.StatusInvalid,
				Text: fmt.Sprintf("partition %d ends before offset %d", part.ID(), end)},
			false
	}

	return apply.Result{}, true
}

// reserveForSettlement estimates the memory that a settlement adds, and reserves it if the limits allow. A settlement
// that adds nothing is never refused for memory, so a full group can always shrink.
func (m *Machine) reserveForSettlement(g *Group, part *topicstate.LivePartition, s *Settlement) (apply.Result, bool) {
	cur, known := m.peekCursor(g, part)
	end := s.Offset + topic.Offset(s.Count)
	recordBytes := 0
	cursorBytes := 0
	if !known {
		cursorBytes = positionBytes
	}

	parked := s.Op == SettleDead && m.deadLetterPartition(g, s.DeadLetter) == nil && !cur.Settled(s.Offset)
	switch {
	case end-cur.AckFloor > settledAheadMax:
		return apply.LimitReached(apply.LimitGroupBytes,
			"record %d is not settled; at most %d records after it can be settled first",
			cur.AckFloor, int64(settledAheadMax)), false
	case parked && cur.ParkedCount() >= m.limits.GroupParked:
		return apply.LimitReached(apply.LimitParked,
			"at most %d records are parked for a group in a partition; replay or purge them, or give the group a "+
				"dead-letter topic", m.limits.GroupParked), false
	case parked:
		recordBytes = ParkedRecord{Reason: s.DeadLetter.Reason}.size()
	case s.Op == SettleDead && m.inQueue(part.ID()) && !cur.Redelivered(s.Offset):
		// A queue remembers where the dead letter is. For a redelivered record, that replaces its attempt or replay.
		recordBytes = deadLetterRef{}.size()
	case s.Op.Delays() && (s.Count > 1 || !cur.Settled(s.Offset) && cur.Attempt(s.Offset).Count == 0):
		// Only the first delay of a record adds an attempt. A range is charged in full, without looking at each record.
		recordBytes = int(s.Count) * Attempt{}.size()
	}

	// Records that touch neither the ack floor nor another settled range begin a new range.
	if !s.Op.Delays() && s.Offset > cur.AckFloor && cur.rangesIn(s.Offset, end) == 0 {
		recordBytes += rangeBytes
	}

	finishes := !s.Op.Delays() && recordBytes <= rangeBytes
	return m.reserveGroupBytes(g, groupGrowth{recordBytes: recordBytes, cursorBytes: cursorBytes, finishes: finishes})
}

// settleOne applies a settlement that has passed checkSettlement. It returns false if that would exceed a limit.
func (m *Machine) settleOne(g *Group, c *Settle, s *Settlement, e *apply.Effects) (apply.Result, bool) {
	part := m.parts.Find(s.Partition)

	// The topic was deleted, so there is nothing left to settle.
	if part == nil {
		return apply.Result{}, true
	}
	if s.Op == SettleRelease {
		m.releaseLease(g, part, s.Offset)
		m.noteInterruption(g, part, s)
		return apply.Result{}, true
	}
	if r, ok := m.reserveForSettlement(g, part, s); !ok {
		return r, false
	}

	cur := m.editCursor(g, part)
	end := s.Offset + topic.Offset(s.Count)
	switch s.Op {
	case SettleAck:
		// Count before settling, because only records that are still unsettled are counted. The tier knows which offsets were
		// given up; those count as lost.
		if s.Skipped != SkipNone {
			cur.countSkipped(s.Skipped, topic.OffsetRange{From: s.Offset, End: end}, part.Tier())
		}
	case SettleRetry, SettlePostpone:
		a := Attempt{Count: s.Attempt, DueMs: m.TimeMs() + int64(s.DelayMs), Reason: m.reasonIfRoom(g, s),
			LastPostponed: s.Op == SettlePostpone}
		for at := s.Offset; at < end; at++ {
			cur.noteRetry(at, a)
		}
		return apply.Result{}, true // The records stay unsettled.
	case SettleDead:
		// A repeated command must not append a second dead letter.
		if cur.Settled(s.Offset) {
			return apply.Result{}, true
		}
		m.appendDeadLetter(g, cur, c, s, e)
	}

	// Acknowledged and dead records are finished. Settling them also ends their detached leases, and forget drops their
	// attempts and pending replays.
	cur.settle(s.Offset, end)
	cur.forget(s.Offset, end)
	return apply.Result{}, true
}

// reasonIfRoom returns the reason for a retry, or "" once the group uses 1/32 of its memory limit. Reasons are only
// informative, so they must not use up the memory that settlements need.
func (m *Machine) reasonIfRoom(g *Group, s *Settlement) string {
	bytes := int(s.Count) * len(s.Reason)
	u := m.usage.uses[g.ID]
	if u.records+u.growth+bytes > m.limits.OneGroupBytes/32 {
		return ""
	}
	if _, ok := m.reserveGroupBytes(g, groupGrowth{recordBytes: bytes}); !ok {
		return ""
	}
	return s.Reason
}

// deadLetterPartition returns the partition for a dead letter. It is nil if the topic was deleted, or if the group has
// another dead-letter topic by now.
func (m *Machine) deadLetterPartition(g *Group, l *DeadLetter) *topicstate.LivePartition {
	if part := m.parts.Find(l.Target); part != nil && part.Topic() == g.Spec.DeadLetterTopic() {
		return part
	}
	return nil
}

// appendDeadLetter appends a dead letter to its topic, or parks the record if there is no such topic.
func (m *Machine) appendDeadLetter(g *Group, cur *Cursor, c *Settle, s *Settlement, e *apply.Effects) {
	cur.Dead++
	attempts := cur.Attempt(s.Offset).Counted(s.Attempt)

	target := m.deadLetterPartition(g, s.DeadLetter)
	if target == nil {
		cur.parked = sparseWith(cur.parked, cur.edit, s.Offset,
			ParkedRecord{Count: attempts, AtMs: m.TimeMs(), Reason: s.DeadLetter.Reason})
		return
	}

	if m.inQueue(s.Partition) {
		m.keepOriginal(g, cur, s.Offset, deadLetterRef{Partition: target.ID(), Offset: target.Next()})
	}

	// This count outlasts the topic of the record. Cluster version 1 does not have it.
	if m.Has(feature.DeadCounts) {
		m.editCursor(g, target).Dead++
	}

	origin := s.DeadLetter.Origin
	origin.Reason = s.DeadLetter.Reason
	origin.Count = attempts

	// The epoch field holds the id of the group, which tells apart the dead letters of several groups in one topic. A dead
	// letter does not inherit the record's time to live.
	meta := batch.Meta{Flags: s.DeadLetter.Info.Flags &^ batch.HasTTL, Count: s.DeadLetter.Info.Count,
		Publisher: c.By, SPKI: c.SPKI, PolicyVersion: c.PolicyVersion, Epoch: uint64(g.ID), Origin: &origin,
		MaxEventMs: s.DeadLetter.Info.MaxEventMs}
	e.Appends = append(e.Appends, m.log.Store(target, &meta, s.DeadLetter.Records))
}
