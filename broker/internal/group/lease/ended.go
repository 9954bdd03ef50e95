package lease

import (
	"slices"
	"time"
)

// Ended is a delivery that ended without a settlement.
type Ended struct {
	Record
	Member  Member
	Attempt uint64
	Counts  bool // as a failed delivery; otherwise the record is to be returned
	Suspect bool // it will be delivered alone
}

// Expire marks and returns the records whose leases have expired, in order.
func (t *Table) Expire(now time.Time) []Ended {
	if t.ends.IsZero() || t.ends.After(now) {
		return nil
	}

	silent := map[*holder]bool{}
	list := t.end(now, func(h *held) bool { return !h.until.After(now) }, func(h *held) bool {
		silent[h.holder] = true
		return t.blame(h, false)
	})

	t.ends = time.Time{}
	for _, h := range t.held.All() {
		if !h.settling {
			t.endAt(h.until)

			// The leases of a stuck member expire one by one. The last one must not look like its only record.
			h.inDoubt = h.inDoubt || silent[h.holder]
		}
	}
	return list
}

// Leave marks and returns the records that are leased to a member, in order. A program that fails often still leaves
// in good order, so any of them may be the cause, as after a crash.
func (t *Table) Leave(now time.Time, m Member) []Ended {
	return t.end(now, func(h *held) bool { return h.holder.name == m }, func(h *held) bool {
		// Delivering records alone is slow. If none can die, that is worth it only when they are left behind again.
		harmless := t.MaxDeliver == 0 && h.attempt == 1
		if !h.suspect && (harmless || h.isOnly()) {
			return true
		}
		return t.blame(h, true)
	})
}

// Crash is Leave for a member that has gone without a word.
func (t *Table) Crash(now time.Time, m Member) []Ended {
	return t.end(now, func(h *held) bool { return h.holder.name == m }, func(h *held) bool { return t.blame(h, true) })
}

// isOnly reports whether the member cannot have been working on another record.
func (h *held) isOnly() bool { return h.holder.active == 1 && !h.inDoubt }

// blame decides whether a delivery counts that has ended unsettled, and whether the record is a suspect from now on. A
// record dies only if it is known to be the one that its member was working on.
func (t *Table) blame(h *held, crashed bool) (counts bool) {
	only := h.isOnly()
	switch last := t.MaxDeliver > 0 && h.attempt >= t.MaxDeliver; {
	case h.toStalled && !h.started: // Its program is probably still stuck in a record whose lease has expired.
		h.suspect = true
		return false
	case h.alone || h.started && only:
		h.suspect = crashed
		return true
	case last || !h.started && !only:
		h.suspect = true
		return false
	}

	h.suspect = crashed || !h.started || h.attempt+1 == t.MaxDeliver
	return true
}

func (t *Table) end(now time.Time, which, counts func(*held) bool) (list []Ended) {
	for p, h := range t.held.All() {
		if !h.settling && which(h) {
			failed := counts(h)
			list = append(list, Ended{recordAt(p), h.holder.name, h.attempt, failed, h.suspect})
		}
	}
	slices.SortFunc(list, func(a, b Ended) int { return a.compare(b.Record) })
	for _, e := range list { // only now, because blame looks at what else the member holds
		t.finish(now, t.heldAt(e.Record))
	}
	return list
}

// NextExpiry returns when the next lease may expire. Zero means never.
func (t *Table) NextExpiry() time.Time { return t.ends }
