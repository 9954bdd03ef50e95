package lease

import (
	"container/heap"
	"math"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// retryLeadMax limits how much more of the members' time the retries of a rank may get than its first deliveries,
// and its late retries than all lower ranks, while both are waiting. If they took turns instead, a few slow retries
// would starve many fast records.
const retryLeadMax = time.Second

// RetriesHadTheirShare reports whether new records now come before the failed ones of some rank.
func (t *Table) RetriesHadTheirShare() bool {
	return slices.ContainsFunc(t.ranks, func(r *rank) bool { return r.retryLead >= retryLeadMax })
}

// Taker is a member that has room for records.
type Taker struct {
	Name    Member
	Room    int                          // The most records that it takes now.
	MayRead func(topic.PartitionID) bool // Reports whether it may get the records of a partition.
	Buffers bool                         // Its records do not count as started until Reconcile or Extend says so.
	Drains  bool                         // While a suspect waits, it gets nothing until it has finished its records.
	Stalled bool                         // It has let a lease expire, and has settled nothing since.
}

// takeCall is the state of one call of Take.
type takeCall struct {
	*Table
	Taker
	src    Source
	holder *holder
	ranges []Range
}

// Take leases up to taker.Room records to a member, and returns them. Higher ranks come first. Within a rank, failed
// records come first, then those that were given back or have waited for an earlier record of their key, then new ones.
// If the failed records of a rank have had more than their share of time, early retries come last in their rank, and
// late ones after all ranks.
func (t *Table) Take(now time.Time, taker Taker, src Source) []Range {
	t.now = now
	if t.maxInFlight > 0 {
		taker.Room = min(taker.Room, t.maxInFlight-t.held.Len())
	}

	call := takeCall{Table: t, Taker: taker, src: src, holder: t.holderOf(taker.Name)}
	defer t.dropIfEmpty(call.holder)

	// The member works on a suspect, a record that may have crashed an earlier member. It gets nothing else meanwhile, so
	// that another crash can be blamed on that record.
	if call.holder.isolatedUntil.After(now) {
		return nil
	}

	served := call.takeByRank()

	// Room is left, so failed records take nothing away from others. But new records may only be waiting for their scan:
	// then retries keep their lead, and only go to a member that would otherwise get nothing.
	if call.Room > 0 && (len(t.unscanned) == 0 || len(call.ranges) == 0) {
		for _, r := range served {
			if len(t.unscanned) == 0 {
				r.retryLead = 0
			}
			call.takeFailed(r)
		}
	}
	return call.ranges
}

// takeByRank goes down the ranks, and returns those that have had their turn. It stops after one that may have records
// of which the table cannot tell yet whether they are ready.
func (t *takeCall) takeByRank() (served []*rank) {
	for i, r := range t.ranks {
		t.takeFrom(r)

		// Records are withheld for seconds. A long job that began meanwhile could delay the urgent ones far longer.
		if t.Room <= 0 || t.Withholds() || t.awaitsScan(r, t.MayRead) {
			return t.ranks[:i+1]
		}
	}
	return t.ranks
}

// takeFrom leases records of one rank.
func (t *takeCall) takeFrom(r *rank) {
	// With one record in flight, new records never overtake a failed one of their rank. Only lower ranks can.
	if r.retryLead < retryLeadMax || t.maxInFlight == 1 && r == t.lowestRank() {
		t.takeFailed(r)
	}

	t.takeWaiting(&r.next)

	// Each partition moves to the back of the list when it is visited, so that the partitions take turns.
	for n := len(r.ready); n > 0 && len(r.ready) > 0 && t.wantsNew(r); n-- {
		p := r.ready[0]
		p.makeReady()
		if t.MayRead(p.id) {
			t.takeNew(p)
		}
	}

	if r == t.lowestRank() {
		return
	}

	// Visiting the partitions may have found replays. Neither they nor early retries may wait for a lower rank.
	t.takeWaiting(&r.next)
	t.takeDueSuspect(&r.early)
	t.takeWaiting(&r.early.retries)
}

// wantsNew reports whether a new record may be leased. With maxInFlight 1, a rank is delivered strictly in order.
func (t *takeCall) wantsNew(r *rank) bool {
	retries, suspects := r.countRetries()
	return t.Room > 0 && (t.maxInFlight != 1 || len(r.next)+retries+suspects == 0)
}

// give leases one record to the member, and adds it to the result.
func (t *takeCall) give(r Record, attempt uint64, orderKey OrderKey) {
	t.hold(r, heldRecord{holder: t.holder, attempt: attempt, since: t.now, until: t.now.Add(t.ackWait), orderKey: orderKey,
		started: !t.Buffers, toStalled: t.Stalled})
	t.Room--
	if last := len(t.ranges) - 1; last >= 0 && t.ranges[last].follows(r, attempt) {
		t.ranges[last].Count++
		return
	}
	t.ranges = append(t.ranges, Range{r, 1, attempt})
}

func (r *Range) follows(record Record, attempt uint64) bool {
	return r.Partition == record.Partition && r.Attempt == attempt && record.Offset == r.Offset+topic.Offset(r.Count)
}

// takeSuspect leases a suspect to the member, or puts it back while the member finishes its other records. That wait is
// limited; see isolation. Either way the member gets nothing more from this call, unless it works only on higher
// ranks. It keeps getting such records and may never finish them all, so its free handlers would be idle in vain.
func (t *takeCall) takeSuspect(from *retryQueue, w waitingRecord, attempt uint64) {
	wait := t.isolation(max(t.Counted(w.Record, attempt), 1))
	if overdue := w.due.Add(wait); t.holder.active > 0 && overdue.After(t.now) {
		heap.Push(&from.suspects, w)
		t.recheckBy(overdue)
		if t.worksOnlyAbove(t.rankOf(w.Record)) {
			return
		}
	} else {
		t.give(w.Record, attempt, w.orderKey)
		h := t.heldAt(w.Record)
		h.suspect = true
		h.alone = true
		t.holder.isolatedUntil = t.now.Add(wait)
		t.isolated[t.holder] = true
	}
	t.Room = 0
}

// isolationMin is for how long the first delivery of a suspect may keep the other handlers of a member idle.
const isolationMin = 5 * time.Second

// isolation returns how long a suspect waits for its member to hold nothing, and how long it then stays alone. That
// doubles with each delivery. It has no limit for the last one, since the record dies if the member crashes.
func (t *Table) isolation(attempt uint64) time.Duration {
	// The bound on attempt keeps the shift from overflowing.
	if t.MaxDeliver > 0 && attempt >= t.MaxDeliver || attempt > 20 {
		return math.MaxInt64
	}
	return isolationMin << (attempt - 1)
}

// recheckBy makes sure that Due returns no later time than at.
func (t *Table) recheckBy(at time.Time) {
	if !t.recheckAt.After(t.now) || at.Before(t.recheckAt) {
		t.recheckAt = at
	}
}

func (t *takeCall) takeWaiting(from *waitingHeap) {
	for t.Room > 0 {
		w, attempt, ok := t.nextDue(from)
		if !ok {
			return
		}
		t.give(w.Record, attempt, w.orderKey)
	}
}

// nextDue pops the first record that is due and that the member may get. attempt is the number of its next delivery.
// Entries of the heap can be out of date, so each is checked against the replicated state.
func (t *takeCall) nextDue(from *waitingHeap) (_ waitingRecord, attempt uint64, ok bool) {
	// Records that are passed over go back only at the end, or the loop would pop them again.
	var later []waitingRecord
	defer func() {
		for _, w := range later {
			heap.Push(from, w)
		}
	}()

	for len(*from) > 0 && (*from)[0].isDue(t.now, t.src) {
		w := heap.Pop(from).(waitingRecord)
		cursor, _, ok := t.src(w.Partition)
		if !ok || cursor.Settled(w.Offset) {
			t.unblockNextOfKey(w.Record, w.orderKey)
			delete(t.lastDelivery, w.Record)
			t.forgetRefusal(w.Record)
			t.forgetGiveBack(w.Record)
			continue
		}

		attempts := cursor.Attempt(w.Offset)
		h := t.heldAt(w.Record)
		switch due := t.dueOf(&attempts); {
		case h != nil:
			// The record was leased by Register, or was in a heap twice. With its order key, the lease puts it back
			// into a heap if it fails.
			t.setKey(w.Record, w.orderKey)
		case due.After(t.now): // A later settlement has delayed the record again.
			later = append(later, waitingRecord{w.Record, due, w.orderKey})
			t.recheckBy(due)
		case !t.MayRead(w.Partition):
			later = append(later, w)
		default:
			return w, attempts.Count + 1, true
		}
	}

	// A record that was passed over may return to the top of the heap, and hide the next due time from Due.
	if len(later) > 0 && len(*from) > 0 {
		t.recheckBy((*from)[0].due)
	}
	return waitingRecord{}, 0, false
}

// dueOf returns when a record can be delivered again.
func (t *Table) dueOf(a *groupstate.Attempt) time.Time {
	if t.LocalTime == nil || a.DueMs == 0 {
		return time.UnixMilli(a.DueMs)
	}
	return t.LocalTime(a.DueMs)
}

// unread is a partition with new records.
type unread struct {
	*partition
	cursor         *groupstate.Cursor
	end, scanBelow topic.Offset
}

// takeNew leases new records of a partition, and of the partitions that are read together with it. If none of them has
// records left, or the next one must wait for a scan or for room in the queues, p leaves the ready list. The partition
// that causes the wait returns to that list later, and the others are then read through it.
func (t *takeCall) takeNew(p *partition) {
	list := make([]unread, 0, 1)
	for _, other := range p.merged {
		if cursor, end, ok := t.src(other.id); ok {
			t.syncWithCursor(other, cursor)
			if other.next < end || len(other.unscannedReplays) > 0 {
				list = append(list, unread{other, cursor, end, t.scanBelow(other, end)})
			}
		}
	}

	hiddenFrom := t.hiddenFrom(p.merged)
	for t.wantsNew(p.rank) {
		switch u := firstOf(list); {
		case u == nil:
			p.moveTo(nil)
		case u.needsScan():
			p.moveTo(nil)
			u.moveTo(&t.unscanned)
		case len(u.scanned) > 0 && u.scanned[0].Sequence >= hiddenFrom:
			p.moveTo(nil) // The end of the transaction wakes its partition.
		case t.isFull(u.partition), t.mustNotBegin(u):
			p.moveTo(nil)
			u.moveTo(&t.full)
		case t.hasTooManyGivenBack(u.partition):
			// p stays ready. Those records come back again and again, so Take looks at it soon.
			t.givenBackStop = t.now
		default:
			t.takeNext(u)
			continue
		}
		return
	}
}

// hiddenFrom returns the sequence from which the records of partitions that are read together must wait, because an
// open transaction may hide an earlier record with their key.
func (t *Table) hiddenFrom(merged []*partition) int64 {
	lowest := int64(math.MaxInt64)
	if len(merged) == 1 || t.HiddenFrom == nil {
		return lowest
	}

	for _, p := range merged {
		if sequence, ok := t.HiddenFrom(p.id); ok {
			lowest = min(lowest, sequence)
		}
	}
	return lowest
}

func (u *unread) needsScan() bool {
	return len(u.unscannedReplays) > 0 || u.next < u.scanBelow && len(u.scanned) == 0
}

// firstOf returns the partition whose next record has the lowest sequence, or nil if none has a record. A partition
// that needs a scan is returned at once, because its next record might be the first.
func firstOf(list []unread) (first *unread) {
	for i := range list {
		switch u := &list[i]; {
		case u.needsScan():
			return u
		case u.next >= u.end:
		case first == nil || u.scanned[0].Sequence < first.scanned[0].Sequence:
			first = u
		}
	}
	return first
}

// takeNext leases the next record of a partition, unless it needs no delivery or must wait.
func (t *takeCall) takeNext(u *unread) {
	r := Record{u.id, u.next}
	orderKey := Unordered
	if u.next < u.scanBelow {
		orderKey = u.scanned[0].Key
	}

	t.advance(u.partition, u.next+1)
	if u.next == u.termStart {
		t.syncWithCursor(u.partition, u.cursor) // This passes the records that have overtaken the withheld ones.
	}

	if orderKey == Skipped || u.cursor.Settled(r.Offset) {
		return
	}
	if len(t.unknownKeys) > 0 && u.cursor.IsReplay(r.Offset) && t.deferReplay(u.partition, r.Offset, orderKey) {
		return
	}
	if blocked := t.enqueue(u.partition, r.Offset, orderKey); blocked {
		return
	}

	// The record is new to this table, but an earlier coordinator may have delivered it. Then a member may still hold it,
	// or its retry delay may not be over.
	switch attempts, h := u.cursor.Attempt(r.Offset), t.heldAt(r); {
	case h != nil:
		t.setKey(r, orderKey)
	case attempts.Count > 0 && t.dueOf(&attempts).After(t.now):
		heap.Push(&t.retryQueueOf(r, attempts.Count).retries, waitingRecord{r, t.dueOf(&attempts), orderKey})
	default:
		t.give(r, attempts.Count+1, orderKey)
	}
}

// Ready estimates how many records Take could lease now, and stops counting at about limit. If it returns 0, there are
// certainly none.
func (t *Table) Ready(now time.Time, limit int, src Source) (n int) {
	for w := range t.heaps() {
		if len(*w) > 0 && (*w)[0].isDue(now, src) {
			n += len(*w)
		}
	}

	for _, r := range t.ranks {
		for _, p := range r.ready {
			if n >= limit {
				return n
			}
			_, end, _ := src(p.id)

			// A ready partition counts at least once, because it may have replays.
			n += int(min(max(end-p.next, 1), topic.Offset(limit)))
		}
	}
	return n
}

// Due returns the earliest time after now at which Take could lease more. Zero means none.
func (t *Table) Due(now time.Time) (due time.Time) {
	consider := func(at time.Time) {
		if at.After(now) && (due.IsZero() || at.Before(due)) {
			due = at
		}
	}

	for w := range t.heaps() {
		if len(*w) > 0 {
			consider((*w)[0].due)
		}
	}

	for h := range t.isolated {
		consider(h.isolatedUntil)
		if !h.isolatedUntil.After(now) {
			delete(t.isolated, h)
		}
	}

	consider(t.recheckAt)
	return due
}
