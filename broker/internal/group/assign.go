package group

import (
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// leaseLocked leases records: first to members whose programs wait, then into the buffers of fast members.
func (c *coordinator) leaseLocked(now time.Time, view *state.View) {
	c.assignLocked(now, view, func(m *member, active int) int { return m.demand - active })
	c.assignLocked(now, view, func(m *member, active int) int {
		if !m.Buffers {
			return 0
		}
		return m.prefetch(now, active)
	})
}

// assignLocked gives members equal shares of the records that are ready, up to the number that wants returns for each.
// The member that has waited longest comes first. A member gets less if it may not read the records, or if the group is
// short of memory for leases.
func (c *coordinator) assignLocked(now time.Time, view *state.View, wants func(m *member, active int) int) {
	source := c.source(view)
	if !c.canLeaseLocked(now, source) {
		return
	}

	// This must use the same view as the source, which ends each partition at its open transactions.
	c.table.HiddenFrom = func(id topic.PartitionID) (int64, bool) {
		openedMs, ok := view.OpenSince(id)
		return sequence(openedMs, true), ok
	}
	defer func() { c.table.HiddenFrom = nil }() // An idle group must not keep an old view alive.

	// With as many candidates as records, each share is one record. More candidates would not change that.
	search := c.searchCandidatesLocked(now, wants)
	candidates, room := search.take(c.table.Ready(now, len(c.members), source))

	// Each round divides the remaining records among the remaining candidates. Shares are rounded up, so that records are
	// assigned even if there are fewer records than candidates.
	for len(candidates) > 0 {
		share := (c.table.Ready(now, room, source) + len(candidates) - 1) / len(candidates)
		rest := candidates[:0]
		for cand := range search.round(candidates) {
			if !c.canLeaseLocked(now, source) {
				return
			}

			// The policy is looked up only for members that get a turn, and only once.
			if cand.taker.MayRead == nil {
				cand.taker.MayRead = c.allowedPartitions(cand.Principal, view)
			}
			if cand.taker.MayRead == nil {
				continue // The member has lost its right to the group. Its own node will end it.
			}

			cand.taker.Room = min(cand.room, share, c.affordableLeasesLocked(cand.member))
			if cand.taker.Room == 0 {
				if _, active := c.table.Held(cand.Name); active < cand.demand {
					c.noteSlowdownLocked(now, errLeaseMemory)
				}
				continue
			}

			before := c.table.RecordBytes()
			ranges := c.table.Take(now, cand.taker, source)
			got := c.giveLocked(now, cand.member, ranges, view)
			c.spare -= c.table.RecordBytes() - before
			cand.room -= got

			// If the member got fewer records than it asked for, the table has no more for it.
			if got == cand.taker.Room && cand.room > 0 {
				rest = append(rest, cand)
			}
		}

		candidates = rest
	}
}

// canLeaseLocked reports whether it is worth offering records to a member.
func (c *coordinator) canLeaseLocked(now time.Time, source lease.Source) bool {
	if c.table.AtMaxInFlight() {
		return false
	}
	return c.table.Ready(now, 1, source) > 0
}

// giveLocked tells a member of its new leases, and returns their number.
func (c *coordinator) giveLocked(now time.Time, m *member, ranges []lease.Range, view *state.View) (count int) {
	if len(ranges) == 0 {
		return 0
	}

	c.endTurnLocked(m)
	if m.Buffers {
		c.recallAt = earlier(c.recallAt, now.Add(c.bufferTimeout(m)))
	}

	g, _ := view.Group(c.name) // The loop has found the group in this view.
	m.Receiver.Leased(ranges, c.indexes.choose(view, g, ranges))
	for _, leased := range ranges {
		count += int(leased.Count)
	}
	return count
}

// bufferTimeout is how long a record may wait in the buffer of a member before it is recalled. It is well below the ack
// wait, so that the recall comes before the lease expires.
func (c *coordinator) bufferTimeout(m *member) time.Duration { return min(2*m.horizon(), c.ackWait/4) }

// recallOverdueLocked sends a recall to each member that has had a record for longer than its bufferTimeout, unless the
// record is known to be started. The member answers with the records that it has started, and loses the others. The
// coordinator cannot simply take records back, because a job might then run twice.
func (c *coordinator) recallOverdueLocked(now time.Time) {
	if c.recallAt.IsZero() || now.Before(c.recallAt) {
		return
	}

	c.recallAt = time.Time{}
	var m *member
	for h := range c.table.Leases() {
		if h.Started {
			continue
		}

		// Neighbouring leases often belong to the same member, which saves the lookup.
		if m == nil || m.Name != h.Member {
			m = c.members[h.Member]
		}
		if m == nil || !m.canReceive() {
			continue
		}

		if due := h.Since.Add(c.bufferTimeout(m)); due.After(now) {
			c.recallAt = earlier(c.recallAt, due)
		} else {
			m.recallLocked(now)
		}
	}

	// Each check visits all leases, so checks must not follow each other too closely.
	if soon := now.Add(horizonMin / 4); !c.recallAt.IsZero() && c.recallAt.Before(soon) {
		c.recallAt = soon
	}
}

// recallAllLocked recalls all members that have a buffer, so that only those that answer get more records. A dead
// member must not get a suspect, because the record would be blamed for the failure.
func (c *coordinator) recallAllLocked(now time.Time) {
	for _, m := range c.members {
		if m.Buffers && m.canReceive() {
			m.recallLocked(now)
		}
	}
}

func (m *member) recallLocked(now time.Time) {
	m.recalledAt = now
	m.Receiver.Recall()
}

// Demand implements Registration.
func (m *member) Demand(d *protocol.Demand) {
	coord := m.coordinator
	coord.mu.Lock()
	defer coord.mu.Unlock()

	if coord.members[m.Name] != m || !m.Buffers {
		return
	}

	m.demand = int(min(d.Records, WindowMax))
	coord.reopenLocked(m.Name)

	// The answer to a recall lists the records that the program has started. The others go back to the table.
	if d.HasHeld && !m.recalledAt.IsZero() {
		m.onRecallAnswered(time.Now())
		coord.table.Reconcile(m.Name, among(d.Held), true, time.Time{})
	}
	coord.signal()
}
