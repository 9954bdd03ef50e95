package lease

import (
	"hash/maphash"
	"iter"
	"maps"
	"time"

	"github.com/waxwing-mq/waxwing/internal/offsetmap"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Member is the name of a member, or of an identity that has detached leases.
type Member [16]byte

// Record is a position in a partition.
type Record struct {
	Partition topic.PartitionID
	Offset    topic.Offset
}

// Range is a range of records that are leased to a member.
type Range struct {
	Record
	Count   uint32
	Attempt uint64 // number of the delivery, from 1
}

// Source returns the group's cursor in a partition, and the end of the partition. ok is false if the partition was
// deleted.
type Source func(topic.PartitionID) (c *state.Cursor, end topic.Offset, ok bool)

// held is a leased record.
type held struct {
	holder       *holder
	attempt      uint64
	since, until time.Time
	mark         Mark
	settling     bool // its settlement is proposed
	started      bool // the member's program is known to have it
	alone        bool // it was the only record that the member got
	suspect      bool // it must be delivered alone
	inDoubt      bool // another lease of its member has expired, and it was not extended since
	toStalled    bool // its member was Taker.Stalled
	answered     bool // the settlement that is proposed comes from its member
}

// delivery says who has got a record.
type delivery struct {
	member   Member
	attempt  uint64
	answered bool // as in held
}

// holder is a member that has leases.
type holder struct {
	name     Member
	held     int
	active   int       // held and not settling
	isolated time.Time // until then it works on a suspect, and gets nothing else
}

// Table has the leases of one group. It measures elapsed time.
type Table struct {
	When func(logMs int64) time.Time // converts log time to elapsed time; nil = both are the same
	// RemovedBelow returns the offset below which compaction may have removed records. They need a mark in every table,
	// so that removed ones are skipped without a lease. nil = none.
	RemovedBelow func(topic.PartitionID) topic.Offset
	MaxDeliver   uint64 // of the group
	Short        bool   // of memory, so only a few records of each partition are queued behind their key

	ackWait     time.Duration
	maxInFlight int
	marked      bool // nobody gets a record without a mark
	seed        maphash.Seed
	now         time.Time // the latest time that a caller passed

	parts    map[topic.PartitionID]*part
	ready    partList // may have new records
	unmarked partList // wait for Learn
	full     partList // wait for room in the queues

	held    offsetmap.Rows[held]
	ends    time.Time // no lease expires before this; zero = no leases
	holders map[Member]*holder

	next      waiting // have not failed: returned, replayed, or first in the queue of their key
	retries   waiting
	suspects  waiting
	former    map[Record]delivery // the last delivery of each retry and suspect, which its member may still settle
	retryLead time.Duration       // see retryLeadMax
	hiddenDue time.Time           // when Take can lease a record that is not first in its line
	unblocked uint64              // see Unblocked
	sweepAt   time.Time           // see Sweep

	// By key: its checked records that may still be unsettled, in order. The first is leased or waiting; the others
	// follow one by one.
	queues map[Mark][]Record
	queued int // behind the first ones
	marks  int // of all parts
}

// New returns an empty table. maxInFlight 0 means no limit. With 1, a failed record is delivered again before any
// other.
func New(ackWait time.Duration, maxInFlight int) *Table {
	return &Table{ackWait: ackWait, maxInFlight: maxInFlight, holders: map[Member]*holder{},
		former: map[Record]delivery{}}
}

// NewMarked returns a table that only leases records with a mark (Learn), and those with the same key one after the
// other.
func NewMarked(ackWait time.Duration, maxInFlight int) *Table {
	t := New(ackWait, maxInFlight)
	t.marked, t.seed, t.queues = true, maphash.MakeSeed(), map[Mark][]Record{}
	return t
}

// Configure changes the settings. Existing leases keep their expiry.
func (t *Table) Configure(ackWait time.Duration, maxInFlight int) {
	t.ackWait = ackWait
	t.maxInFlight = maxInFlight
}

func recordAt(p offsetmap.Place) Record {
	return Record{topic.PartitionID(p.ID), topic.Offset(p.Offset)}
}

func (t *Table) heldAt(r Record) *held { return t.held.Get(uint64(r.Partition), int64(r.Offset)) }

func (t *Table) holderOf(m Member) *holder {
	if t.holders[m] == nil {
		t.holders[m] = &holder{name: m}
	}
	return t.holders[m]
}

func (t *Table) dropIfEmpty(h *holder) {
	if h.held == 0 {
		delete(t.holders, h.name)
	}
}

// hold adds a lease that is not settling.
func (t *Table) hold(r Record, h held) {
	t.held.Set(uint64(r.Partition), int64(r.Offset), h)
	h.holder.held++
	h.holder.active++
	t.endAt(h.until)
}

// setSettling takes a record off its member's hands, or gives it back.
func (h *held) setSettling(settling bool) {
	switch {
	case settling == h.settling:
	case settling:
		h.holder.active--
		if h.holder.active == 0 || h.suspect {
			h.holder.isolated = time.Time{}
		}
	default:
		h.holder.active++
	}
	h.settling = settling
}

// finish marks a record as settling, and books the time that its member has spent on it.
func (t *Table) finish(now time.Time, h *held) {
	h.setSettling(true)
	if h.attempt > 1 || h.suspect {
		t.retryLead += now.Sub(h.since)
	} else if t.retryLead > 0 {
		t.retryLead = max(t.retryLead-now.Sub(h.since), 0)
	}
}

// release ends a lease. h is not valid afterwards.
func (t *Table) release(r Record, h *held) {
	h.setSettling(true)
	h.holder.held--
	t.dropIfEmpty(h.holder)
	t.held.Delete(uint64(r.Partition), int64(r.Offset))
}

// endAt records when a lease expires.
func (t *Table) endAt(at time.Time) {
	if t.ends.IsZero() || at.Before(t.ends) {
		t.ends = at
	}
}

// Held returns the number of records that are leased to a member, and how many of them it has not settled.
func (t *Table) Held(m Member) (all, active int) {
	if h := t.holders[m]; h != nil {
		return h.held, h.active
	}
	return 0, 0
}

// IsInProgress reports whether a record is leased, or has failed. The state does not know every such delivery.
func (t *Table) IsInProgress(r Record) bool {
	_, failed := t.former[r]
	return failed || t.heldAt(r) != nil
}

// Holders yields the members that have leases.
func (t *Table) Holders() iter.Seq[Member] { return maps.Keys(t.holders) }

// Isolated reports whether a member works on a suspect.
func (t *Table) Isolated(now time.Time, m Member) bool {
	return t.holders[m] != nil && t.holders[m].isolated.After(now)
}

// InFlight returns the number of leased records.
func (t *Table) InFlight() int { return t.held.Len() }

// About the memory of a lease beside others, and of one that has no neighbour.
const leaseBytes, LeaseBytesMax = 160, 1400

// RecordBytes estimates the memory for single records: leased, waiting, queued and marked ones.
func (t *Table) RecordBytes() int {
	return max(leaseBytes*t.held.Len(), t.held.Bytes()) +
		64*(len(t.next)+len(t.retries)+len(t.suspects)+len(t.queues)+len(t.former)) + 16*(t.queued+t.marks)
}

// HasSuspects reports whether records wait to be delivered alone.
func (t *Table) HasSuspects() bool { return len(t.suspects) > 0 }

// Lease describes a record that its member has not settled.
type Lease struct {
	Record
	Member  Member
	Attempt uint64
	Since   time.Time
	Started bool
}

// Leases yields them in any order.
func (t *Table) Leases() iter.Seq[Lease] {
	return func(yield func(Lease) bool) {
		for p, h := range t.held.All() {
			if !h.settling && !yield(Lease{recordAt(p), h.holder.name, h.attempt, h.since, h.started}) {
				return
			}
		}
	}
}

// Register adds a lease that a member has from before, unless another member has got the record since.
func (t *Table) Register(now time.Time, m Member, r Record, attempt uint64, started bool) {
	if t.heldAt(r) == nil {
		t.hold(r, held{holder: t.holderOf(m), attempt: attempt, since: now, until: now.Add(t.ackWait), started: started})
	}
}

// leaseOf returns a delivery if it is leased to a member, and nothing is proposed for it. Otherwise it returns nil.
func (t *Table) leaseOf(m Member, r Record, attempt uint64) *held {
	if h := t.heldAt(r); h != nil && h.holder.name == m && h.attempt == attempt && !h.settling {
		return h
	}
	return nil
}

// Transfer moves a lease to another member, if from holds it. Like Settle, it marks the record until Return or Undo.
// alone says that no other record goes with it.
func (t *Table) Transfer(from, to Member, r Record, attempt uint64, alone bool) bool {
	h := t.leaseOf(from, r, attempt)
	if h == nil {
		return false
	}
	moved := *h
	t.release(r, h)
	moved.holder = t.holderOf(to)
	moved.alone = alone
	t.hold(r, moved)
	t.heldAt(r).setSettling(true)
	return true
}

// GiveBack ends the lease of a record that never reached its member. The record can be leased again after a delay.
func (t *Table) GiveBack(now time.Time, m Member, r Record, attempt uint64, delay time.Duration) {
	switch h := t.leaseOf(m, r, attempt); {
	case h != nil && delay > 0:
		t.Done(r, now.Add(delay))
	case h != nil:
		t.Return(r)
	}
}

// Keep returns the records of a member for which holds is false. started says what is known of the others. Their
// leases last at least until the given time.
func (t *Table) Keep(m Member, holds func(Record, uint64) bool, started bool, until time.Time) {
	if t.holders[m] == nil {
		return
	}
	for p, h := range t.held.All() {
		switch r := recordAt(p); {
		case h.holder.name != m || h.settling:
		case !holds(r, h.attempt):
			t.Return(r)
		default:
			h.started = h.started || started
			if h.until.Before(until) {
				h.until = until
			}
		}
	}
}

// Verdict is the result of checking a settlement.
type Verdict uint8

// Verdicts.
const (
	Accepted Verdict = iota // the caller must propose it
	Settled                 // the record or this delivery is settled already
	Stale                   // it is for another delivery of the record
)

// Settle checks a settlement of a member, and marks the record if the settlement must be proposed.
func (t *Table) Settle(now time.Time, m Member, r Record, attempt uint64, c *state.Cursor) Verdict {
	t.now = now
	h := t.heldAt(r)
	switch {
	case c.Settled(r.Offset):
		if h != nil && !h.settling { // retention deleted it
			t.Done(r, time.Time{})
		}
		return Settled
	case h == nil && !t.maySettleLate(m, r, attempt, c):
		return Stale
	case h == nil && t.former[r].answered: // The first settlement counts, unless a limit has refused it.
		if attempt > c.Attempt(r.Offset).Count {
			return Stale
		}
		return Settled
	case h == nil:
		t.Register(now, m, r, attempt, true)
		h = t.heldAt(r)
	case h.holder.name != m || h.attempt != attempt:
		return Stale
	case h.settling && !h.answered: // The broker has ended the delivery.
		return Stale
	case h.settling:
		return Settled // already proposed; the first settlement counts
	}

	t.finish(now, h)
	h.suspect = false // its member has survived it
	h.answered = true
	return Accepted
}

// WasLeased reports whether the last delivery of a record went to a member, had this number, and ended unsettled.
func (t *Table) WasLeased(m Member, r Record, attempt uint64) bool {
	return t.former[r] == delivery{member: m, attempt: attempt}
}

// maySettleLate reports whether a member may settle a record that nobody holds. Of a delivery from before this table,
// the state only says that it has happened.
func (t *Table) maySettleLate(m Member, r Record, attempt uint64, c *state.Cursor) bool {
	if last, known := t.former[r]; known {
		return last.member == m && attempt <= last.attempt
	}
	return attempt <= c.Attempt(r.Offset).Count
}

// IsSettling reports whether the end of a member's delivery is proposed, and its outcome is not known yet.
func (t *Table) IsSettling(m Member, r Record, attempt uint64) bool {
	h := t.heldAt(r)
	return h != nil && h.settling && h.holder.name == m && h.attempt == attempt
}

// Extend restarts the ack wait of a record.
func (t *Table) Extend(now time.Time, m Member, r Record, attempt uint64) bool {
	h := t.heldAt(r)
	if h == nil || h.holder.name != m || h.attempt != attempt {
		return false
	}
	h.until = now.Add(t.ackWait)
	h.started = true
	h.inDoubt = false
	return true
}

// Done reports that a settlement was applied. The record is settled or, if due is set, will be delivered again from
// then on.
func (t *Table) Done(r Record, due time.Time) {
	h := t.heldAt(r)
	if h == nil {
		return
	}
	if h.settling && !due.IsZero() { // Without a settlement, the record has never reached the member.
		t.former[r] = delivery{h.holder.name, h.attempt, h.answered}
	}

	switch {
	case due.IsZero():
		delete(t.former, r)
		mark := h.mark
		t.release(r, h)
		t.settled(r, mark)
	case h.suspect:
		t.requeue(&t.suspects, r, h, due)
	default:
		t.requeue(&t.retries, r, h, due)
	}
}

// Return ends a lease whose delivery does not count. The record is leased again before new ones.
func (t *Table) Return(r Record) {
	if h := t.heldAt(r); h != nil && h.suspect {
		t.former[r] = delivery{h.holder.name, h.attempt, h.answered}
		t.requeue(&t.suspects, r, h, t.now)
	} else if h != nil {
		t.requeue(&t.next, r, h, time.Time{})
	}
}

func (t *Table) requeue(in *waiting, r Record, h *held, due time.Time) {
	mark := h.mark
	t.release(r, h)
	if mark != unknown { // else it is waiting already, or was not checked
		t.again(in, retry{r, due, mark})
	}
}

// HeldIn returns the leased records among count records from r on. A skipped range may have a billion offsets.
func (t *Table) HeldIn(r Record, count uint32) iter.Seq[Record] {
	return func(yield func(Record) bool) {
		end := r.Offset + topic.Offset(count)
		if int(count) <= t.held.Len() {
			for h := r; h.Offset < end; h.Offset++ {
				if t.heldAt(h) != nil && !yield(h) {
					return
				}
			}
			return
		}

		for p := range t.held.All() {
			if h := recordAt(p); h.Partition == r.Partition && h.Offset >= r.Offset && h.Offset < end && !yield(h) {
				return
			}
		}
	}
}

// Undo reports that a settlement was rejected, or that its outcome is unknown. The member keeps the record.
func (t *Table) Undo(now time.Time, r Record) {
	if h := t.heldAt(r); h != nil {
		h.setSettling(false)
		h.answered = false
		h.until = now.Add(t.ackWait)
		t.endAt(h.until)
	}
}
