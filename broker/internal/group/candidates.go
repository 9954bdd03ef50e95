package group

import (
	"iter"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/internal/btree"
)

// candidate is a member that has room for records, during one call of assignLocked.
type candidate struct {
	*member
	taker lease.Taker
	room  int // how many more records it wants
}

// candidateSearch finds the members that have room, longest waiting first, and each of them once. It looks no further
// than it must, and skips members that are known to be full, so their number adds nothing to the cost of a job. It is
// valid while the coordinator's lock is held.
type candidateSearch struct {
	coordinator *coordinator
	now         time.Time
	wants       func(m *member, active int) int
	leastBusy   *member // nil if no member can get records
	nextTurn    uint64  // where the search continues
	lastTurn    uint64  // members with a later turn have got records during this search
}

func (c *coordinator) searchCandidatesLocked(now time.Time, wants func(m *member, active int) int) candidateSearch {
	return candidateSearch{coordinator: c, now: now, wants: wants, leastBusy: c.leastBusyLocked(now), lastTurn: c.turns}
}

// leastBusyLocked returns the open and available member with the fewest unsettled records. Among equals, it is the one
// that has waited longest.
func (c *coordinator) leastBusyLocked(now time.Time) (leastBusy *member) {
	leastActive := 0 // Valid once leastBusy is set. Undone settlements can raise it beyond any window.
	for m := range btree.All(&c.lists.open) {
		if !c.isAvailableLocked(now, m) {
			continue
		}

		_, active := c.table.Held(m.Name)
		if active == 0 {
			return m
		}
		if leastBusy == nil || active < leastActive {
			leastBusy, leastActive = m, active
		}
	}
	return leastBusy
}

// isAvailableLocked reports whether a member can get records, and does not work on a suspect.
func (c *coordinator) isAvailableLocked(now time.Time, m *member) bool {
	return m.canReceive() && !c.table.Isolated(now, m.Name)
}

// take returns up to limit candidates, and the sum of their room.
func (s *candidateSearch) take(limit int) (candidates []candidate, room int) {
	for len(candidates) < limit {
		cand, ok := s.next()
		if !ok {
			break
		}

		candidates = append(candidates, cand)
		room += cand.room
	}
	return candidates, room
}

// round yields the given candidates, and then those that the search has not returned yet. So if some candidates cannot
// take their share, it goes to members that have had no turn, before anybody gets a second one.
func (s *candidateSearch) round(candidates []candidate) iter.Seq[candidate] {
	return func(yield func(candidate) bool) {
		for _, cand := range candidates {
			if !yield(cand) {
				return
			}
		}

		for {
			cand, ok := s.next()
			if !ok || !yield(cand) {
				return
			}
		}
	}
}

func (s *candidateSearch) next() (_ candidate, ok bool) {
	c := s.coordinator
	for {
		m, found := btree.First(&c.lists.open, s.nextTurn)
		if !found || m.turn > s.lastTurn {
			return candidate{}, false
		}

		s.nextTurn = m.turn + 1
		if !c.isAvailableLocked(s.now, m) {
			continue
		}

		held, active := c.table.Held(m.Name)
		if !m.hasRoom(s.now, held, active) {
			c.removeOpenLocked(m)
			continue
		}

		room := min(s.wants(m, active), m.Window-held)
		if room <= 0 {
			continue
		}

		// A suspect needs a member that works on nothing else. Draining a member leaves its other handlers idle, so among
		// the members that work on several records at once, only the least busy one is drained.
		drains := m.demand <= 1 || m == s.leastBusy
		return candidate{m, lease.Taker{Name: m.Name, Buffers: m.Buffers, Stalled: m.stalled, Drains: drains}, room}, true
	}
}
