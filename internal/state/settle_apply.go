package state

import (
	"fmt"
	"strings"

	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// onSettle settles as much as the limits allow. Result.Offsets has the numbers of the items that a limit left out;
// Limit and Text name the last limit.
func (m *Machine) onSettle(c *Settle, e *Effects) Result {
	g, r, ok := m.deliveringGroup(c.Group, c.ID, c.Resets)
	if !ok {
		return r
	}

	for i := range c.Items {
		if refusal, ok := m.settleable(g, &c.Items[i]); !ok {
			return refusal
		}
	}

	for i := range c.Items {
		if no, ok := m.settleOne(g, c, &c.Items[i], e); !ok {
			r.Status = no.Status
			r.Limit = no.Limit
			r.Text = no.Text
			r.Offsets = append(r.Offsets, topic.Offset(i))
		}
	}

	return r
}

// deliveringGroup finds the group that has delivered the records of a command. If ok is false, r is the answer.
func (m *Machine) deliveringGroup(name topic.Name, id GroupID, resets uint64) (g *Group, r Result, ok bool) {
	if g, r, ok = m.group(name); !ok {
		return nil, r, false
	}
	r.Resets = g.Resets
	if id != g.ID || resets != g.Resets {
		r.Status = StatusConflict
		r.Text = fmt.Sprintf("group %s was reset or created again since these records were delivered", g.Name)
		return nil, r, false
	}
	return g, r, true
}

// settleable reports whether a settlement makes sense. It counts also if the group has left the topic meanwhile.
func (m *Machine) settleable(g *Group, s *Settlement) (Result, bool) {
	part := m.parts[s.Partition]
	end := s.Offset + topic.Offset(s.Count)
	switch {
	case part == nil:
	case strings.HasPrefix(string(part.name), "$") || part.name == g.Spec.DeadLetterTopic():
		return Result{Status: StatusInvalid,
			Text: fmt.Sprintf("group %s does not consume topic %s", g.Name, part.name)}, false
	case s.Offset >= part.next || end > part.next:
		return Result{Status: StatusInvalid, Text: fmt.Sprintf("partition %d ends before offset %d", part.id, end)},
			false
	}

	return Result{}, true
}

// settleRoom checks whether the state has room for a settlement. One that makes the state smaller always has room.
func (m *Machine) settleRoom(g *Group, part *partition, s *Settlement) (Result, bool) {
	cur, known := m.peek(g, part)
	end := s.Offset + topic.Offset(s.Count)
	records := 0
	positions := 0
	if !known {
		positions = positionBytes
	}

	parked := s.Op == SettleDead && m.deadLetterPartition(g, s.DeadLetter) == nil && !cur.Settled(s.Offset)
	switch {
	case end-cur.AckFloor > settledAheadMax:
		return full(LimitGroupBytes, "record %d is not settled; at most %d records after it can be settled first",
			cur.AckFloor, int64(settledAheadMax)), false
	case parked && cur.ParkedCount() >= m.limits.GroupParked:
		return full(LimitParked,
			"at most %d records are parked for a group in a partition; replay or purge them, or give the group a "+
				"dead-letter topic", m.limits.GroupParked), false
	case parked:
		records = ParkedRecord{Reason: s.DeadLetter.Reason}.size()
	case s.Op == SettleDead && m.next.inQueue(part.id) && !cur.Redelivered(s.Offset):
		records = letterAt{}.size()
	case s.Op == SettleRetry && (s.Count > 1 || !cur.Settled(s.Offset) && cur.Attempt(s.Offset).Count == 0):
		records = int(s.Count) * Attempt{}.size()
	}

	if s.Op != SettleRetry && s.Offset > cur.AckFloor && cur.rangesIn(s.Offset, end) == 0 {
		records += rangeBytes
	}
	return m.recordRoom(g, records, positions)
}

// settleOne applies a settlement that makes sense, if there is room for it.
func (m *Machine) settleOne(g *Group, c *Settle, s *Settlement, e *Effects) (Result, bool) {
	part := m.parts[s.Partition]
	if part == nil {
		return Result{}, true
	}
	if s.Op == SettleRelease {
		m.releaseLease(g, part, s.Offset)
		return Result{}, true
	}
	if r, ok := m.settleRoom(g, part, s); !ok {
		return r, false
	}

	cur := m.cursor(g, part)
	end := s.Offset + topic.Offset(s.Count)
	switch s.Op {
	case SettleAck:
		if s.Skipped != SkipNone {
			cur.countSkipped(s.Skipped, OffsetRange{s.Offset, end}, part.tier)
		}
	case SettleRetry:
		a := Attempt{s.Attempt, m.next.timeMs + int64(s.DelayMs), m.reasonIfRoom(g, s)}
		for at := s.Offset; at < end; at++ {
			cur.retried(at, a)
		}
		return Result{}, true
	case SettleDead:
		if cur.Settled(s.Offset) {
			return Result{}, true
		}
		m.appendDeadLetter(g, cur, c, s, e)
	}

	cur.settle(s.Offset, end)
	cur.forget(s.Offset, end)
	return Result{}, true
}

// reasonIfRoom returns the reason for a retry while the group uses little memory, and otherwise "".
func (m *Machine) reasonIfRoom(g *Group, s *Settlement) string {
	bytes := int(s.Count) * len(s.Reason)
	u := m.usage.uses[g.ID]
	if u.records+u.growth+bytes > m.limits.OneGroupBytes/32 {
		return ""
	}
	if _, ok := m.recordRoom(g, bytes, 0); !ok {
		return ""
	}
	return s.Reason
}

// deadLetterPartition returns the partition for a dead letter. It is nil if the topic was deleted, or if the group has
// another dead-letter topic by now.
func (m *Machine) deadLetterPartition(g *Group, l *DeadLetter) *partition {
	if part := m.parts[l.Target]; part != nil && part.name == g.Spec.DeadLetterTopic() {
		return part
	}
	return nil
}

// appendDeadLetter appends a dead letter to its topic, or parks the record. A dead letter has the id of its group in
// place of an epoch, which tells the dead letters of several groups in one topic apart. It does not have the record's
// time to live.
func (m *Machine) appendDeadLetter(g *Group, cur *Cursor, c *Settle, s *Settlement, e *Effects) {
	cur.Dead++
	target := m.deadLetterPartition(g, s.DeadLetter)
	if target == nil {
		cur.parked = cur.parked.with(cur.edit, s.Offset,
			ParkedRecord{Count: s.Attempt, AtMs: m.next.timeMs, Reason: s.DeadLetter.Reason})
		return
	}

	if m.next.inQueue(s.Partition) {
		m.keepOriginal(g, cur, s.Offset, letterAt{target.id, target.next})
	}

	origin := s.DeadLetter.Origin
	origin.Reason = s.DeadLetter.Reason
	origin.Count = s.Attempt
	m.store(target, &batch.Meta{Flags: s.DeadLetter.Info.Flags &^ batch.HasTTL, Count: s.DeadLetter.Info.Count,
		Publisher: c.By, SPKI: c.SPKI, PolicyVersion: c.PolicyVersion, Epoch: uint64(g.ID), Origin: &origin,
		MaxEventMs: s.DeadLetter.Info.MaxEventMs}, s.DeadLetter.Records, e)
}
