package group

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// deadReason begins the reason of records that were delivered too often.
const deadReason = "delivered too often"

// Why a delivery has ended without a settlement.
const (
	causeLeft = "the member left without settling it"
	causeLost = "the member crashed or lost its connection"
	causeLate = "not settled within the ack wait"
)

// Settle implements Registration.
func (m *member) Settle(list []protocol.Settlement, done func(*protocol.Settled, *apierror.Error)) {
	answer := &protocol.Settled{}
	answers := &pendingProposals{open: 1, done: func(fail *apierror.Error, index uint64) {
		answer.Applied = index
		done(answer, fail)
	}}

	items, fail := m.check(list, answer, answers)
	if len(items) == 0 {
		answers.finish(fail, 0)
		return
	}
	m.coordinator.propose(m.Principal, m.SPKI, items, answers.finish)
}

// check compares settlements with the member's leases. It returns the settlements to propose, whose records are
// settling from now on, and lists the stale records in answer.
func (m *member) check(list []protocol.Settlement, answer *protocol.Settled,
	answers *pendingProposals) ([]groupstate.Settlement, *apierror.Error) {
	coord := m.coordinator
	coord.mu.Lock()
	defer coord.mu.Unlock()

	check, fail := coord.newCheckLocked(m.Name, m.Principal)
	switch {
	case fail != nil:
		return nil, fail
	case coord.members[m.Name] != m:
		return nil, errReplaced
	}

	// A settlement covers a range of records. The answer numbers the records across the whole request.
	number := uint64(0)
	_, before := coord.table.Held(m.Name)
	for i := range list {
		for _, at := range check.addSettlement(&list[i]) {
			answer.Stale = append(answer.Stale, number+at)
		}
		number += uint64(list[i].Count)
	}

	if _, active := coord.table.Held(m.Name); active < before {
		m.onSettled(check.now, before-active)
		m.stalled = false
		coord.signal() // The member can get its next record before this settlement is in the log.
	}

	check.awaitFirstSettlements(answers)
	return check.items, nil
}

// settleCheck checks the settlements of one request, whichever protocol has carried it. It is used with the
// coordinator's lock held.
type settleCheck struct {
	*coordinator
	view    *state.View
	spec    *protocol.GroupSpec
	holder  lease.Member
	mayRead func(topic.PartitionID) bool // nil if the identity may not consume the group
	now     time.Time
	items   []groupstate.Settlement // the settlements to propose

	repeats []delivery // deliveries whose first settlement is on its way into the log
}

func (c *coordinator) newCheckLocked(holder lease.Member, by identity.Principal) (*settleCheck, *apierror.Error) {
	view := c.options.Replica.View()
	g, fail := c.group(view)
	if fail = cmp.Or(fail, c.closed); fail != nil {
		return nil, fail
	}
	return &settleCheck{coordinator: c, view: view, spec: &g.Spec, holder: holder, mayRead: c.allowedPartitions(by, view),
		now: time.Now()}, nil
}

// addSettlement checks each record of a settlement with addRecord. It returns the indexes of the stale records within
// the settlement.
func (c *settleCheck) addSettlement(s *protocol.Settlement) (stale []uint64) {
	id := topic.PartitionID(s.ID)
	first := topic.Offset(s.Offset)
	count := topic.Offset(s.Count)
	part, _ := c.view.Partition(id)
	cursor, ok := c.view.Cursor(c.id, id)
	allowed := ok && c.mayRead != nil && c.mayRead(id) && c.spec.Matches(part.Topic)
	valid := allowed && s.Attempt > 0 && first >= 0 && first <= c.view.Stable(id)-count

	for at := range count {
		if !valid || !c.addRecord(lease.Record{Partition: id, Offset: first + at}, s, cursor) {
			stale = append(stale, uint64(at))
		}
	}
	return stale
}

// addRecord checks one record of a settlement, and adds it to the items to propose. An extension only changes the
// table, and a record that is settled already adds no item. addRecord returns false if the settlement is stale, which
// means that the member can no longer settle this delivery.
func (c *settleCheck) addRecord(r lease.Record, s *protocol.Settlement, cursor *groupstate.Cursor) bool {
	past := cursor.Attempt(r.Offset)
	over := s.Attempt <= past.Count // The state has this delivery as failed or postponed.
	switch {
	case over && c.table.IsWithheld(r) && c.now.Before(c.claimsUntil):
		// A late settlement counts only if nobody holds the record. Just after an election, the current holder may
		// not have registered yet.
		return false
	case over && s.Op == protocol.SettleRelease:
		// A release asks not to count the delivery, and it is too late for that.
		return false
	case over && s.Op == protocol.SettlePostpone && !past.WasPostponed(s.Attempt):
		// The same holds for a postponement, unless it is a repeat.
		return false
	case s.Op == protocol.SettleExtend:
		return c.table.Extend(c.now, c.holder, r, s.Attempt) || c.isTrimmed(r)
	}

	switch c.table.Settle(c.now, c.holder, r, s.Attempt, cursor) {
	case lease.Stale:
		return false
	case lease.Settled:
		// The member may be repeating a settlement that is proposed, but not committed yet.
		if c.table.IsSettling(c.holder, r, s.Attempt) {
			c.repeats = append(c.repeats, delivery{r, s.Attempt})
		}
	case lease.Accepted:
		// Expired records come in long runs. A member that wants one record at a time would need a commit for each, so the
		// coordinator scans the next records and skips the expired ones itself.
		if s.Op == protocol.SettleAck && skipReasonOf(s) == groupstate.SkipExpired {
			c.table.RequireScan(r.Partition, lookaheadRecords)
		}

		// Consecutive acks become one range, which keeps the command small.
		last := len(c.items) - 1
		if s.Op != protocol.SettleAck || last < 0 || !extends(&c.items[last], r, skipReasonOf(s)) {
			c.items = append(c.items, settlementOf(c.spec, s, r, past.Counted(s.Attempt)))
		} else {
			c.items[last].Count++
		}
	}
	return true
}

// isTrimmed reports whether retention or a purge has deleted a record. A new leader has no lease for such a record, but
// its worker has the last copy and should finish. Queues are left out: they also delete what another worker has done.
func (c *settleCheck) isTrimmed(r lease.Record) bool {
	part, _ := c.view.Partition(r.Partition)
	t, ok := c.view.Topic(part.Topic)

	return ok && !t.Spec.Queue && r.Offset < part.Low
}

// extends reports whether a record directly follows the acknowledged range s, and has the same skip reason.
func extends(s *groupstate.Settlement, r lease.Record, reason groupstate.SkipReason) bool {
	return s.Op == groupstate.SettleAck && s.Skipped == reason && s.Partition == r.Partition &&
		s.Offset+topic.Offset(s.Count) == r.Offset
}

// settlementOf converts a settlement to its form in the log. counted is as in applyMaxDeliver.
func settlementOf(spec *protocol.GroupSpec, s *protocol.Settlement, r lease.Record,
	counted uint64) groupstate.Settlement {
	out := groupstate.Settlement{Op: groupstate.SettleAck, Partition: r.Partition, Offset: r.Offset, Count: 1,
		Attempt: s.Attempt}
	switch s.Op {
	case protocol.SettleAck:
		out.Skipped = skipReasonOf(s)
	case protocol.SettleNack:
		out.Op = groupstate.SettleRetry
		out.Reason = s.Reason
		out.DelayMs = backoff(nackDelays(spec), counted)
		if s.HasDelay {
			out.DelayMs = min(s.DelayMs, groupstate.DelayMsMax)
		}
		return applyMaxDeliver(spec, out, counted)
	case protocol.SettlePostpone:
		out.Op = groupstate.SettlePostpone
		out.Reason = s.Reason
		out.DelayMs = s.DelayMs
	case protocol.SettleTerm:
		out.Op = groupstate.SettleDead
		out.DeadLetter = &groupstate.DeadLetter{Reason: s.Reason}
	case protocol.SettleRelease:
		out.Op = groupstate.SettleRelease
		if s.Reason == protocol.ReasonUnstarted {
			out.Attempt = 0
		}
	}

	return out
}

// endDeliveries proposes that deliveries have ended without an acknowledgement. The node proposes this itself, not for
// a member.
func (c *coordinator) endDeliveries(ended []lease.Ended, cause string) {
	if len(ended) == 0 {
		return
	}

	view := c.options.Replica.View()
	g, fail := c.group(view)
	if fail != nil {
		return // The group was deleted or reset, so its deliveries no longer matter.
	}

	for batch := range slices.Chunk(ended, groupstate.SettleItemsMax) {
		var items []groupstate.Settlement
		for _, e := range batch {
			s := groupstate.Settlement{Op: groupstate.SettleRetry, Partition: e.Partition, Offset: e.Offset, Count: 1,
				Attempt: e.Attempt, Reason: cause}
			counted := countedAttempts(view, c.id, e.Record, e.Attempt)

			// Only an expired lease backs off. The records of a member that is gone are delivered again at once.
			if cause == causeLate {
				s.DelayMs = backoff(g.Spec.Backoff, counted)
			}
			if !e.Counts {
				s.Op = groupstate.SettleRelease
			}
			items = append(items, applyMaxDeliver(&g.Spec, s, counted))
		}

		// Nothing is retried here: after an error, onProposed restores the leases, and they expire again. No client sees a
		// refusal by a limit, so it is counted.
		c.propose(c.options.Identity.Self().Principal, [32]byte{}, items, func(fail *apierror.Error, _ uint64) {
			if fail != nil && fail.Code() == protocol.CodeLimit {
				c.options.Failed(fail)
			}
		})
	}
}

// countedAttempts returns how many of a record's deliveries, up to the one with the given number, count as attempts.
func countedAttempts(view *state.View, id topic.GroupID, r lease.Record, delivery uint64) uint64 {
	cursor, ok := view.Cursor(id, r.Partition)
	if !ok {
		return delivery
	}
	return cursor.Attempt(r.Offset).Counted(delivery)
}

func nackDelays(spec *protocol.GroupSpec) []time.Duration {
	if len(spec.Backoff) == 0 {
		return protocol.DefaultBackoff()
	}
	return spec.Backoff
}

// backoff returns the delay after a delivery attempt: the group's setting, with a jitter of 10%, up to the maximum.
func backoff(delays []time.Duration, attempt uint64) uint64 {
	if len(delays) == 0 || attempt == 0 {
		return 0
	}
	ms := uint64(delays[min(attempt-1, uint64(len(delays)-1))].Milliseconds())
	return min(ms-ms/10+rand.Uint64N(ms/5+1), groupstate.DelayMsMax)
}

// applyMaxDeliver turns the retry after a last allowed delivery into a dead record. counted is the number of the
// delivery without the postponed ones.
func applyMaxDeliver(spec *protocol.GroupSpec, s groupstate.Settlement, counted uint64) groupstate.Settlement {
	if s.Op != groupstate.SettleRetry || spec.MaxDeliver == 0 || counted < spec.MaxDeliver {
		return s
	}
	s.Op = groupstate.SettleDead
	s.DelayMs = 0
	s.DeadLetter = &groupstate.DeadLetter{Reason: deadReason}
	if s.Reason != "" {
		s.DeadLetter.Reason += ": " + s.Reason
	}
	return s
}

// propose proposes settlements whose records are settling or skipped, and updates the table with the result. done gets
// the log index or the error, and must not block.
func (c *coordinator) propose(by identity.Principal, spki [32]byte, items []groupstate.Settlement,
	done func(*apierror.Error, uint64)) {
	if c.needsDeadLetters(items) {
		c.queueDeadLetters(&deadLetterRequest{by: by, spki: spki, items: items, began: time.Now(),
			answers: &pendingProposals{open: 1, done: done}})
		return
	}
	c.proposeOne(by, spki, items, done)
}

// proposeOne proposes settlements as one command.
func (c *coordinator) proposeOne(by identity.Principal, spki [32]byte, items []groupstate.Settlement,
	done func(*apierror.Error, uint64)) {
	cmd := c.encodeSettlements(by, spki, items)
	began := time.Now()
	c.options.Replica.Propose(cmd, func(r apply.Result, index uint64, err error) {
		fail := c.proposalError(&r, err)
		c.onProposed(items, fail, r.Offsets, time.Since(began))
		done(fail, index)
	})
}

// encodeSettlements returns the command for settlements.
func (c *coordinator) encodeSettlements(by identity.Principal, spki [32]byte, items []groupstate.Settlement) []byte {
	if countsSkipped(items) {
		return state.Encode(&groupstate.SettleSkipped{Group: c.name, ID: c.id, Resets: c.resets, Items: items})
	}

	// A node of an earlier release cannot decode a longer reason.
	reasonBytesMax := c.options.Replica.View().RetryReasonBytesMax()
	for i := range items {
		items[i].Reason = codec.CutText(items[i].Reason, reasonBytesMax)
	}

	settle := groupstate.Settle{Group: c.name, ID: c.id, Resets: c.resets, By: string(by), SPKI: spki,
		PolicyVersion: c.options.Authority.Policy().Version(), Items: items}
	if slices.ContainsFunc(items, func(s groupstate.Settlement) bool { return s.Op == groupstate.SettlePostpone }) {
		return state.Encode(&groupstate.SettleAndPostpone{Settle: settle})
	}
	return state.Encode(&settle)
}

// proposalError is nil if a command took effect.
func (c *coordinator) proposalError(r *apply.Result, err error) *apierror.Error {
	if err != nil {
		return apierror.From(c.options.Logger, err)
	}
	return apierror.FromResult(r)
}

// onProposed updates the table with the result of settlements. leftOut lists the indexes of those that a limit
// rejected, in ascending order.
func (c *coordinator) onProposed(items []groupstate.Settlement, fail *apierror.Error, leftOut []topic.Offset,
	took time.Duration) {
	// If a limit has rejected only some settlements, fail is set, but the others were applied.
	applied := fail == nil || len(leftOut) > 0

	c.mu.Lock()
	defer c.mu.Unlock()
	c.times.observe(took)

	now := time.Now()
	for i := range items {
		s := &items[i]
		due := time.Time{} // Zero tells Done that the record is settled for good.
		if s.Op.Delays() {
			due = now.Add(time.Duration(s.DelayMs) * time.Millisecond)
		}

		refused := len(leftOut) > 0 && leftOut[0] == topic.Offset(i)
		if refused {
			leftOut = leftOut[1:]
			c.noteLimitLocked(now, fail)
		}

		for r := range c.table.HeldIn(lease.Record{Partition: s.Partition, Offset: s.Offset}, s.Count) {
			switch {
			case !applied:
				c.table.Undo(now, r)
			case refused:
				c.refuseLocked(now, r)
			case s.Op == groupstate.SettleRelease:
				c.table.Return(r)
			case s.Op == groupstate.SettlePostpone && s.DelayMs == 0:
				c.table.HandBack(now, r)
			default:
				c.table.Done(r, due)
			}
		}
	}

	c.answerRepeatsLocked(fail)
	c.signal()
}
