package group

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/state"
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
		answers.take(fail, 0)
		return
	}
	m.coordinator.propose(m.Principal, m.SPKI, items, answers.take)
}

// check compares settlements with the member's leases, and marks the records whose settlement is to be proposed. It
// lists the stale ones in answer.
func (m *member) check(list []protocol.Settlement, answer *protocol.Settled,
	answers *pendingProposals) ([]state.Settlement, *apierror.Error) {
	l := m.coordinator
	l.mu.Lock()
	defer l.mu.Unlock()

	c, fail := l.newCheckLocked(m.Name, m.Principal)
	switch {
	case fail != nil:
		return nil, fail
	case l.members[m.Name] != m:
		return nil, errReplaced
	}

	number := uint64(0)
	_, before := l.table.Held(m.Name)
	for i := range list {
		for _, at := range c.stale(&list[i]) {
			answer.Stale = append(answer.Stale, number+at)
		}
		number += uint64(list[i].Count)
	}

	if _, active := l.table.Held(m.Name); active < before {
		m.settled(c.now, before-active)
		m.stalled = false
		l.signal() // the next record need not wait for the log
	}

	c.awaitFirstSettlements(answers)
	return c.items, nil
}

// check judges the settlements of one request, whichever protocol has carried it. The coordinator's lock is held.
type check struct {
	*coordinator
	view   *state.View
	spec   *state.GroupSpec
	holder lease.Member
	may    func(topic.PartitionID) bool // nil = none
	now    time.Time
	items  []state.Settlement // to propose

	repeats []delivery // whose first settlement is on its way
}

func (c *coordinator) newCheckLocked(holder lease.Member, by identity.Principal) (*check, *apierror.Error) {
	view := c.options.Replica.View()
	g, fail := c.group(view)
	if fail = cmp.Or(fail, c.closed); fail != nil {
		return nil, fail
	}
	return &check{coordinator: c, view: view, spec: &g.Spec, holder: holder, may: c.allowedPartitions(by, view),
		now: time.Now()}, nil
}

// stale takes a settlement, and returns the numbers of its records for which it does not count.
func (c *check) stale(s *protocol.Settlement) (numbers []uint64) {
	id := topic.PartitionID(s.ID)
	first := topic.Offset(s.Offset)
	count := topic.Offset(s.Count)
	part, _ := c.view.Partition(id)
	cur, ok := c.view.Cursor(c.id, id)
	ok = ok && c.may != nil && c.may(id) && c.spec.Matches(part.Topic) && s.Attempt > 0 && first >= 0 &&
		first <= c.view.Stable(id)-count
	for at := range count {
		if !ok || !c.counts(lease.Record{Partition: id, Offset: first + at}, s, cur) {
			numbers = append(numbers, uint64(at))
		}
	}
	return numbers
}

// counts checks one record of a settlement, and adds it to the items to propose. It returns false if the settlement is
// stale.
func (c *check) counts(r lease.Record, s *protocol.Settlement, cur *state.Cursor) bool {
	switch over := s.Attempt <= cur.Attempt(r.Offset).Count; {
	case over && c.now.Before(c.leasesFrom): // the current holder may not have registered yet
		return false
	case over && s.Op == protocol.SettleRelease: // it has been counted
		return false
	case s.Op == protocol.SettleExtend:
		return c.table.Extend(c.now, c.holder, r, s.Attempt) || cur.Settled(r.Offset)
	}
	switch c.table.Settle(c.now, c.holder, r, s.Attempt, cur) {
	case lease.Stale:
		return false
	case lease.Settled:
		if c.table.IsSettling(c.holder, r, s.Attempt) {
			c.repeats = append(c.repeats, delivery{r, s.Attempt})
		}
	case lease.Accepted:
		// Expired records come in long runs. A member that wants one record at a time would need a commit for each.
		if s.Op == protocol.SettleAck && skipReasonOf(s) == state.SkipExpired {
			c.table.CheckAhead(r.Partition, lookaheadRecords)
		}

		last := len(c.items) - 1
		if s.Op != protocol.SettleAck || last < 0 || !extends(&c.items[last], r, skipReasonOf(s)) {
			c.items = append(c.items, settlementOf(c.spec, s, r))
		} else {
			c.items[last].Count++
		}
	}
	return true
}

// extends reports whether a record directly follows the acknowledged range s, and is counted like it.
func extends(s *state.Settlement, r lease.Record, reason state.SkipReason) bool {
	return s.Op == state.SettleAck && s.Skipped == reason && s.Partition == r.Partition &&
		s.Offset+topic.Offset(s.Count) == r.Offset
}

// settlementOf converts a settlement to its form in the log.
func settlementOf(spec *state.GroupSpec, s *protocol.Settlement, r lease.Record) state.Settlement {
	out := state.Settlement{Op: state.SettleAck, Partition: r.Partition, Offset: r.Offset, Count: 1, Attempt: s.Attempt}
	switch s.Op {
	case protocol.SettleAck:
		out.Skipped = skipReasonOf(s)
	case protocol.SettleNack:
		out.Op = state.SettleRetry
		out.Reason = s.Reason
		out.DelayMs = backoff(nackDelays(spec), s.Attempt)
		if s.HasDelay {
			out.DelayMs = min(s.DelayMs, state.DelayMsMax)
		}
		return applyMaxDeliver(spec, out)
	case protocol.SettleTerm:
		out.Op = state.SettleDead
		out.DeadLetter = &state.DeadLetter{Reason: s.Reason}
	case protocol.SettleRelease:
		out.Op = state.SettleRelease
	}

	return out
}

// endDeliveries proposes that deliveries have ended without an acknowledgement. The node proposes this itself, not for
// a member.
func (c *coordinator) endDeliveries(ended []lease.Ended, cause string) {
	if len(ended) == 0 {
		return
	}

	g, fail := c.group(c.options.Replica.View())
	if fail != nil {
		return
	}

	for batch := range slices.Chunk(ended, state.SettleItemsMax) {
		var items []state.Settlement
		for _, e := range batch {
			s := state.Settlement{Op: state.SettleRetry, Partition: e.Partition, Offset: e.Offset, Count: 1,
				Attempt: e.Attempt, Reason: cause}
			if cause == causeLate {
				s.DelayMs = backoff(g.Spec.Backoff, e.Attempt)
			}
			if !e.Counts {
				s.Op = state.SettleRelease
			}
			items = append(items, applyMaxDeliver(&g.Spec, s))
		}

		c.propose(c.options.Identity.Self().Principal, [32]byte{}, items, func(fail *apierror.Error, _ uint64) {
			if fail != nil && fail.Code() == protocol.CodeLimit {
				c.options.Failed(fail)
			}
		})
	}
}

func nackDelays(spec *state.GroupSpec) []time.Duration {
	if len(spec.Backoff) == 0 {
		return protocol.DefaultBackoff()
	}
	return spec.Backoff
}

// backoff returns the delay after a delivery attempt: the group's setting, give or take a tenth, up to the maximum.
func backoff(delays []time.Duration, attempt uint64) uint64 {
	if len(delays) == 0 {
		return 0
	}
	ms := uint64(delays[min(attempt-1, uint64(len(delays)-1))].Milliseconds())
	return min(ms-ms/10+rand.Uint64N(ms/5+1), state.DelayMsMax)
}

// applyMaxDeliver turns the retry after a last allowed delivery into a dead record.
func applyMaxDeliver(spec *state.GroupSpec, s state.Settlement) state.Settlement {
	if s.Op != state.SettleRetry || spec.MaxDeliver == 0 || s.Attempt < spec.MaxDeliver {
		return s
	}
	s.Op = state.SettleDead
	s.DelayMs = 0
	s.DeadLetter = &state.DeadLetter{Reason: deadReason}
	if s.Reason != "" {
		s.DeadLetter.Reason += ": " + s.Reason
	}
	return s
}

// propose proposes settlements that the table has marked, and updates the table with the result. done gets the log
// index or the error. It must not block.
func (c *coordinator) propose(by identity.Principal, spki [32]byte, items []state.Settlement,
	done func(*apierror.Error, uint64)) {
	if c.needsDeadLetters(items) {
		c.queueDeadLetters(&deadLetterRequest{by: by, spki: spki, items: items, began: time.Now(),
			answers: &pendingProposals{open: 1, done: done}})
		return
	}
	c.proposeOne(by, spki, items, done)
}

// proposeOne proposes settlements as one command.
func (c *coordinator) proposeOne(by identity.Principal, spki [32]byte, items []state.Settlement,
	done func(*apierror.Error, uint64)) {
	cmd := c.encodeSettlements(by, spki, items)
	began := time.Now()
	c.options.Replica.Propose(cmd, func(r state.Result, index uint64, err error) {
		fail := c.proposalError(&r, err)
		c.onProposed(items, fail, r.Offsets, time.Since(began))
		done(fail, index)
	})
}

// encodeSettlements returns the command for settlements. Skipped records are not counted in cluster version 1.
func (c *coordinator) encodeSettlements(by identity.Principal, spki [32]byte, items []state.Settlement) []byte {
	if countsSkipped(items) {
		cmd := state.Encode(&state.SettleSkipped{Group: c.name, ID: c.id, Resets: c.resets, Items: items})
		if !c.options.Replica.View().NeedsUpgrade(cmd) {
			return cmd
		}
	}

	return state.Encode(&state.Settle{Group: c.name, ID: c.id, Resets: c.resets, By: string(by), SPKI: spki,
		PolicyVersion: c.options.Authority.Policy().Version(), Items: items})
}

// proposalError is nil if a command took effect.
func (c *coordinator) proposalError(r *state.Result, err error) *apierror.Error {
	if err != nil {
		return apierror.From(c.options.Logger, err)
	}
	return apierror.FromResult(r)
}

// limitedRetryDelay is the delay before a record is delivered again if a limit rejected its settlement. That delivery
// is not counted, so the delay must be long enough for a record that always fails to cause little work.
const limitedRetryDelay = 10 * time.Second

// onProposed updates the table with the result of settlements. leftOut lists the indexes of those that a limit
// rejected, in ascending order.
func (c *coordinator) onProposed(items []state.Settlement, fail *apierror.Error, leftOut []topic.Offset,
	took time.Duration) {
	ok := fail == nil || len(leftOut) > 0

	c.mu.Lock()
	defer c.mu.Unlock()
	c.times.observe(took)
	now := time.Now()
	for i := range items {
		s := &items[i]
		due := time.Time{}
		if s.Op == state.SettleRetry {
			due = now.Add(time.Duration(s.DelayMs) * time.Millisecond)
		}
		if len(leftOut) > 0 && leftOut[0] == topic.Offset(i) {
			leftOut, due = leftOut[1:], now.Add(limitedRetryDelay)
		}
		for r := range c.table.HeldIn(lease.Record{Partition: s.Partition, Offset: s.Offset}, s.Count) {
			switch {
			case !ok:
				c.table.Undo(now, r)
			case s.Op == state.SettleRelease:
				c.table.Return(r)
			default:
				c.table.Done(r, due)
			}
		}
	}
	c.answerRepeatsLocked(fail)
	c.signal()
}
