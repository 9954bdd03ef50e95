package lease

import "time"

// A record keeps the strict priority of its rank until it exceeds one of these limits. Afterward it shares the members'
// time with the lower ranks, so that records that never succeed cannot block them.
const (
	earlyFailuresMax   = 3
	earlyDeliveriesMax = 20 // including postponements, by which a Celery worker also hands back its prefetched tasks
)

// retryQueue has records that wait for another delivery.
type retryQueue struct {
	retries  waitingHeap // records whose delivery has failed or was postponed
	suspects waitingHeap // records that must be delivered alone
}

// retryQueueOf returns where a record waits after the given number of deliveries.
func (t *Table) retryQueueOf(r Record, deliveries uint64) *retryQueue {
	own := t.rankOf(r)
	switch {
	case deliveries <= earlyFailuresMax:
		return &own.early
	case deliveries <= earlyDeliveriesMax && t.Counted(r, deliveries) <= earlyFailuresMax:
		return &own.early
	}
	return &own.late
}

// keepsItsPlace reports whether a record that is handed back after the given number of deliveries goes before new ones.
func (t *Table) keepsItsPlace(r Record, deliveries uint64) bool {
	return deliveries == 0 || deliveries <= earlyDeliveriesMax && t.Counted(r, deliveries) == 0
}

// requeueRetry ends a lease, and lets its record wait in q until due.
func (t *Table) requeueRetry(q *retryQueue, r Record, h *heldRecord, due time.Time) {
	if h.suspect {
		t.requeue(&q.suspects, r, h, due)
		return
	}
	t.requeue(&q.retries, r, h, due)
}

// countRetries returns the sizes of the rank's two retry queues.
func (r *rank) countRetries() (retries, suspects int) {
	return len(r.early.retries) + len(r.late.retries), len(r.early.suspects) + len(r.late.suspects)
}

// takeFailed leases one suspect, or else retries that are due. The queue with the oldest retry comes first, so that
// neither starves the other.
func (t *takeCall) takeFailed(r *rank) {
	t.takeDueSuspect(&r.early)
	t.takeDueSuspect(&r.late)

	first, second := &r.early.retries, &r.late.retries
	if second.isDueBefore(*first) {
		first, second = second, first
	}
	t.takeWaiting(first)
	t.takeWaiting(second)
}

func (t *takeCall) takeDueSuspect(q *retryQueue) {
	if t.Room <= 0 || t.holder.active > 0 && !t.Drains {
		return
	}
	if w, attempt, ok := t.nextDue(&q.suspects); ok {
		t.takeSuspect(q, w, attempt)
	}
}
