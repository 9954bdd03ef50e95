package lease

import "iter"

// drop ends the lease of a record that its member no longer has. The delivery does not count. If the member had
// reported working on the record, the log must learn of that, or the record could expire half done.
func (t *Table) drop(r Record, h *heldRecord) {
	if !h.reported {
		t.Return(r)
		return
	}

	t.setSettling(h, true)
	t.interrupted = append(t.interrupted, Ended{Record: r, Member: h.holder.name, Attempt: h.attempt, Suspect: h.suspect})
}

// TakeInterrupted returns the started deliveries that Reconcile has ended since the last call. Their records are
// settling, and the caller must release them.
func (t *Table) TakeInterrupted() []Ended {
	list := t.interrupted
	t.interrupted = nil
	return list
}

// Started yields the leased records that a member's program is known to have received, in any order. Unlike Leases, it
// includes those that are settling.
func (t *Table) Started() iter.Seq[Record] {
	return func(yield func(Record) bool) {
		for p, h := range t.held.All() {
			if h.started && !yield(recordAt(p)) {
				return
			}
		}
	}
}
