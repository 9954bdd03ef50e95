package group

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/broker/internal/request"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/policy"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// deadReason begins the reason of records that were delivered too often.
const deadReason = "delivered too often"

// Settle implements Registration.
func (m *member) Settle(list []protocol.Settlement, done func(*protocol.Settled, *request.Error)) {
	items, answer, fail := m.check(list)
	if fail != nil || len(items) == 0 {
		done(answer, fail)
		return
	}
	m.coordinator.propose(m.Principal, m.SPKI, items, func(fail *request.Error, index uint64) {
		answer.Applied = index
		done(answer, fail)
	})
}

// check compares settlements with the member's leases, and marks the records whose settlement is to be proposed.
func (m *member) check(list []protocol.Settlement) (items []state.Settlement, answer *protocol.Settled,
	fail *request.Error) {
	l := m.coordinator
	view, subject := l.options.Replica.View(), l.options.Authority.Policy().For(string(m.Principal))
	g, fail := l.group(view)
	if fail != nil {
		return nil, nil, fail
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.closed != nil:
		return nil, nil, l.closed
	case l.members[m.Name] != m:
		return nil, nil, errReplaced
	}
	answer = &protocol.Settled{}
	now, number := time.Now(), uint64(0)
	for i := range list {
		s := &list[i]
		id, first, count := topic.PartitionID(s.ID), topic.Offset(s.Offset), topic.Offset(s.Count)
		number += uint64(count)
		cur, ok := view.Cursor(l.id, id)
		part, _ := view.Partition(id)
		if !ok || first < 0 || first > view.Stable(part.ID)-count || !g.Spec.Matches(part.Topic) || s.Attempt == 0 {
			continue // its topic is gone
		}
		may := subject.Decide(policy.Consume, part.Topic).Allow
		for at := range count {
			r := lease.Record{Partition: id, Offset: first + at}
			if !may || !m.checkRecord(now, r, s, cur, &g.Spec, &items) {
				answer.Stale = append(answer.Stale, number-uint64(count-at))
			}
		}
	}
	return items, answer, nil
}

// checkRecord checks one record of a settlement and adds it to the items to propose. It returns false if the
// settlement is stale.
func (m *member) checkRecord(now time.Time, r lease.Record, s *protocol.Settlement, cur *state.Cursor,
	spec *state.GroupSpec, items *[]state.Settlement) bool {
	table := m.coordinator.table
	if now.Before(m.coordinator.leasesFrom) && !cur.Settled(r.Offset) && s.Attempt <= cur.Attempt(r.Offset).Count {
		return false // that delivery is over; the current holder may not have registered yet
	}
	if s.Op == protocol.SettleExtend {
		return table.Extend(now, m.Name, r, s.Attempt) || cur.Settled(r.Offset)
	}
	switch table.Settle(now, m.Name, r, s.Attempt, cur) {
	case lease.Stale:
		return false
	case lease.Accepted:
		if last := len(*items) - 1; s.Op != protocol.SettleAck || last < 0 || !extends(&(*items)[last], r) {
			*items = append(*items, settlementOf(spec, s, r))
		} else {
			(*items)[last].Count++
		}
	}
	return true
}

// extends reports whether a record directly follows the acknowledged range s.
func extends(s *state.Settlement, r lease.Record) bool {
	return s.Op == state.SettleAck && s.Partition == r.Partition && s.Offset+topic.Offset(s.Count) == r.Offset
}

// settlementOf converts a settlement to its form in the log.
func settlementOf(spec *state.GroupSpec, s *protocol.Settlement, r lease.Record) state.Settlement {
	out := state.Settlement{Op: state.SettleAck, Partition: r.Partition, Offset: r.Offset, Count: 1, Attempt: s.Attempt}
	switch s.Op {
	case protocol.SettleNack:
		out.Op = state.SettleRetry
		if out.DelayMs = backoff(nackDelays(spec), s.Attempt); s.HasDelay {
			out.DelayMs = min(s.DelayMs, state.DelayMsMax)
		}
		return applyMaxDeliver(spec, out, s.Reason)
	case protocol.SettleTerm:
		out.Op, out.DeadLetter = state.SettleDead, &state.DeadLetter{Reason: s.Reason}
	}
	return out
}

// endDeliveries proposes that deliveries have ended without an acknowledgement. The node proposes this itself, not for
// a member.
func (l *coordinator) endDeliveries(ended []lease.Ended, late bool) {
	g, fail := l.group(l.options.Replica.View())
	if fail != nil {
		return
	}
	for batch := range slices.Chunk(ended, state.SettleItemsMax) {
		var items []state.Settlement
		for _, e := range batch {
			s := state.Settlement{Op: state.SettleRetry, Partition: e.Partition, Offset: e.Offset, Count: 1,
				Attempt: e.Attempt}
			cause := "the member left without settling it"
			if late {
				s.DelayMs, cause = backoff(g.Spec.Backoff, e.Attempt), "not settled within the ack wait"
			}
			items = append(items, applyMaxDeliver(&g.Spec, s, cause))
		}
		l.propose(l.options.Identity.Self().Principal, [32]byte{}, items, func(fail *request.Error, _ uint64) {
			if fail != nil && fail.Code() == protocol.CodeLimit {
				l.options.Failed(fail)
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

// applyMaxDeliver turns the settlement of a last allowed delivery into a dead record. cause says why that delivery has
// failed, or is empty.
func applyMaxDeliver(spec *state.GroupSpec, s state.Settlement, cause string) state.Settlement {
	if spec.MaxDeliver == 0 || s.Attempt < spec.MaxDeliver {
		return s
	}
	s.Op, s.DelayMs, s.DeadLetter = state.SettleDead, 0, &state.DeadLetter{Reason: deadReason}
	if cause != "" {
		s.DeadLetter.Reason += ": " + cause
	}
	return s
}

// propose proposes settlements that the table has marked, and updates the table with the result. done gets the log
// index or the error. It must not block.
func (l *coordinator) propose(by identity.Principal, spki [32]byte, items []state.Settlement,
	done func(*request.Error, uint64)) {
	if w := l.deadLetterWriterFor(items); w != nil {
		w.propose(l, by, spki, items, done)
		return
	}
	l.proposeOne(by, spki, items, done)
}

// proposeOne proposes settlements as one command.
func (l *coordinator) proposeOne(by identity.Principal, spki [32]byte, items []state.Settlement,
	done func(*request.Error, uint64)) {
	cmd := state.Encode(&state.Settle{Group: l.name, ID: l.id, Resets: l.resets, By: string(by), SPKI: spki,
		PolicyVersion: l.options.Authority.Policy().Version(), Items: items})
	began := time.Now()
	l.options.Replica.Propose(cmd, func(r state.Result, index uint64, err error) {
		fail := l.proposalError(&r, err)
		l.onProposed(items, fail == nil || len(r.Offsets) > 0, r.Offsets, time.Since(began))
		done(fail, index)
	})
}

// proposalError is nil if a command took effect.
func (l *coordinator) proposalError(r *state.Result, err error) *request.Error {
	if err != nil {
		return request.From(l.options.Logger, err)
	}
	return request.FromResult(r)
}

// limitedRetryDelay is the delay before a record is delivered again if a limit rejected its settlement. That delivery
// is not counted, so the delay must be long enough for a record that always fails to cause little work.
const limitedRetryDelay = 10 * time.Second

// onProposed updates the table with the result of settlements. leftOut lists the indexes of those that a limit
// rejected, in ascending order.
func (l *coordinator) onProposed(items []state.Settlement, ok bool, leftOut []topic.Offset, took time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.times.observe(took)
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
		for r := range l.table.HeldIn(lease.Record{Partition: s.Partition, Offset: s.Offset}, s.Count) {
			if ok {
				l.table.Done(r, due)
			} else {
				l.table.Undo(now, r)
			}
		}
	}
	l.signal()
}
