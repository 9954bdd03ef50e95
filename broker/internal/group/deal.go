package group

import (
	"cmp"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol"
)

// leaseLocked leases records: first to members whose programs wait, then into the buffers of fast members.
func (c *coordinator) leaseLocked(now time.Time, view *state.View) {
	c.dealLocked(now, view, func(m *member, active int) int { return m.demand - active })
	c.dealLocked(now, view, func(m *member, active int) int {
		if !m.Buffers {
			return 0
		}
		return m.prefetch(now, active)
	})
}

// hand is a member during a deal.
type hand struct {
	*member
	taker lease.Taker
	room  int
}

// dealLocked gives members equal shares of the records that are ready, up to what each wants. The member that has
// waited longest is the first.
func (c *coordinator) dealLocked(now time.Time, view *state.View, wants func(m *member, active int) int) {
	source := c.source(view)
	if c.table.Ready(now, 1, source) == 0 {
		return
	}

	hands, room := c.handsLocked(now, wants)
	for len(hands) > 0 {
		share := (c.table.Ready(now, room, source) + len(hands) - 1) / len(hands)
		rest := hands[:0]
		for _, h := range hands {
			if c.table.Ready(now, 1, source) == 0 {
				return
			}
			if h.taker.May == nil {
				h.taker.May = c.allowedPartitions(h.Principal, view)
			}
			if h.taker.May == nil {
				continue // the node that it is connected to ends it
			}

			h.taker.Room = min(h.room, share, c.mayLeaseLocked(h.member))
			if h.taker.Room == 0 {
				continue
			}

			before := c.table.RecordBytes()
			got := c.giveLocked(now, h.member, c.table.Take(now, h.taker, source), view)
			c.spare -= c.table.RecordBytes() - before
			h.room -= got
			if got == h.taker.Room && h.room > 0 {
				rest = append(rest, h)
			}
		}

		hands = rest
	}
}

// handsLocked returns the members that have room, in turn, and their room together. Of the members that work on several
// records at once, only the least busy one is kept waiting for a suspect.
func (c *coordinator) handsLocked(now time.Time, wants func(m *member, active int) int) (hands []hand, room int) {
	var drains *member
	least := 0 // active leases of drains; undone settlements can take them beyond any window
	for _, m := range c.members {
		if !m.takes() || c.table.Isolated(now, m.Name) {
			continue
		}

		held, active := c.table.Held(m.Name)
		if drains == nil || active < least || active == least && m.turn < drains.turn {
			drains, least = m, active
		}
		if n := min(wants(m, active), m.Window-held); n > 0 {
			hands = append(hands, hand{m, lease.Taker{Name: m.Name, Buffers: m.Buffers, Stalled: m.stalled}, n})
			room += n
		}
	}

	for i := range hands {
		hands[i].taker.Drains = hands[i].demand <= 1 || hands[i].member == drains
	}

	slices.SortFunc(hands, func(a, b hand) int { return cmp.Compare(a.turn, b.turn) })
	return hands, room
}

// giveLocked tells a member of its new leases, and returns their number.
func (c *coordinator) giveLocked(now time.Time, m *member, ranges []lease.Range, view *state.View) (count int) {
	if len(ranges) == 0 {
		return 0
	}

	c.turns++
	m.turn = c.turns
	if m.Buffers {
		c.recallAt = earlier(c.recallAt, now.Add(c.patience(m)))
	}

	m.Receiver.Leased(ranges, view.Applied())
	for _, g := range ranges {
		count += int(g.Count)
	}
	return count
}

// patience is how long a record may wait in the buffer of a member.
func (c *coordinator) patience(m *member) time.Duration { return min(2*m.horizon(), c.ackWait/4) }

// recallLocked asks the members for their buffers that have had a record for too long, unless it is known to be
// started.
func (c *coordinator) recallLocked(now time.Time) {
	if c.recallAt.IsZero() || now.Before(c.recallAt) {
		return
	}

	c.recallAt = time.Time{}
	var m *member
	for h := range c.table.Leases() {
		if h.Started {
			continue
		}
		if m == nil || m.Name != h.Member {
			m = c.members[h.Member]
		}
		if m == nil || !m.takes() {
			continue
		}

		if due := h.Since.Add(c.patience(m)); due.After(now) {
			c.recallAt = earlier(c.recallAt, due)
		} else {
			m.recallLocked(now)
		}
	}

	if soon := now.Add(horizonMin / 4); !c.recallAt.IsZero() && c.recallAt.Before(soon) { // each look visits all leases
		c.recallAt = soon
	}
}

// recallAllLocked finds the members that are alive. One that has gone silent must not get a suspect, which would take
// the blame.
func (c *coordinator) recallAllLocked(now time.Time) {
	for _, m := range c.members {
		if m.Buffers && m.takes() {
			m.recallLocked(now)
		}
	}
}

func (m *member) recallLocked(now time.Time) {
	m.recalled = now
	m.Receiver.Recall()
}

// Demand implements Registration.
func (m *member) Demand(d *protocol.Demand) {
	l := m.coordinator
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.members[m.Name] != m || !m.Buffers {
		return
	}

	m.demand = int(min(d.Records, WindowMax))
	if d.HasHeld && !m.recalled.IsZero() {
		m.answered(time.Now())
		l.table.Keep(m.Name, among(d.Held), true, time.Time{})
	}
	l.signal()
}
