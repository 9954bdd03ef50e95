package lease

import (
	"container/heap"
	"hash/maphash"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/internal/rows"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Member is the name that a member has chosen for itself, at random.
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
	member   Member
	attempt  uint64
	until    time.Time
	settling bool // its settlement is proposed
	mark     Mark
}

// part is a partition. All records below next are settled, leased, waiting, or queued behind one with the same key.
type part struct {
	id      topic.PartitionID
	next    topic.Offset
	marks   []Mark         // of the records from next on, as far as they are known
	queued  int            // records behind another one of their key
	replays uint64         // the cursor's replay count at the last check
	again   []topic.Offset // records to replay, below next, without a mark
}

// Table has the leases of one group. It measures elapsed time.
type Table struct {
	When func(logMs int64) time.Time // converts log time to elapsed time; nil = both are the same
	// RemovedBelow returns the offset below which compaction may have removed records. They need a mark in every table,
	// so that removed ones are skipped without a lease. nil = none.
	RemovedBelow func(topic.PartitionID) topic.Offset

	ackWait     time.Duration
	maxInFlight int
	marked      bool // nobody gets a record without a mark
	awaitsMarks bool
	seed        maphash.Seed
	now         time.Time // the latest time that a caller passed

	parts   []*part
	turn    int // index of the next part to serve
	held    rows.Rows[held]
	ends    time.Time      // no lease expires before this; zero = no leases
	count   map[Member]int // leased records per member
	waiting waiting
	queues  map[queueKey][]topic.Offset
}

// New returns an empty table. maxInFlight 0 means no limit. With 1, a failed record is delivered again before any
// other.
func New(ackWait time.Duration, maxInFlight int) *Table {
	return &Table{ackWait: ackWait, maxInFlight: maxInFlight, count: map[Member]int{}}
}

// NewMarked returns a table that only leases records with a mark (Learn), and those with the same key one after the
// other.
func NewMarked(ackWait time.Duration, maxInFlight int) *Table {
	t := New(ackWait, maxInFlight)
	t.marked, t.seed, t.queues = true, maphash.MakeSeed(), map[queueKey][]topic.Offset{}
	return t
}

// Configure changes the settings. Existing leases keep their expiry.
func (t *Table) Configure(ackWait time.Duration, maxInFlight int) {
	t.ackWait, t.maxInFlight = ackWait, maxInFlight
}

// SetParts sets the partitions of the group. It forgets deleted ones. New ones start at their ack floor.
func (t *Table) SetParts(ids []topic.PartitionID, src Source) {
	if slices.EqualFunc(t.parts, ids, func(p *part, id topic.PartitionID) bool { return p.id == id }) {
		return // it keeps the turn, or members that come for one record would all get the first partition
	}
	old := t.parts
	t.parts, t.turn = nil, 0
	for _, id := range ids {
		if i := slices.IndexFunc(old, func(p *part) bool { return p.id == id }); i >= 0 {
			t.parts = append(t.parts, old[i])
		} else if c, _, ok := src(id); ok {
			t.parts = append(t.parts, &part{id: id, next: c.AckFloor})
		}
	}
	gone := func(id topic.PartitionID) bool { return !slices.Contains(ids, id) }
	for p, h := range t.held.All() {
		if r := recordAt(p); gone(r.Partition) {
			t.release(r, h.member)
		}
	}
	t.waiting = slices.DeleteFunc(t.waiting, func(w retry) bool { return gone(w.Partition) })
	heap.Init(&t.waiting)
	maps.DeleteFunc(t.queues, func(key queueKey, _ []topic.Offset) bool { return gone(key.id) })
}

// part returns a partition of the group, or nil.
func (t *Table) part(id topic.PartitionID) *part {
	for _, p := range t.parts {
		if p.id == id {
			return p
		}
	}
	return nil
}

// Take leases up to n records to a member. may reports whether the member can get records of a partition.
func (t *Table) Take(now time.Time, m Member, n int, src Source, may func(topic.PartitionID) bool) (ranges []Range) {
	t.now = now
	if t.maxInFlight > 0 {
		n = min(n, t.maxInFlight-t.held.Len())
	}
	give := func(r Record, attempt uint64, mark Mark) {
		t.hold(r, held{member: m, attempt: attempt, until: now.Add(t.ackWait), mark: mark})
		n--
		if last := len(ranges) - 1; last >= 0 && ranges[last].follows(r, attempt) {
			ranges[last].Count++
			return
		}
		ranges = append(ranges, Range{r, 1, attempt})
	}
	t.takeWaiting(now, &n, src, may, give)
	for range t.parts {
		if n <= 0 || t.mustWait() {
			return ranges
		}
		p := t.parts[t.turn%len(t.parts)]
		t.turn++
		if may(p.id) {
			t.takeNew(now, p, &n, src, give)
		}
	}
	return ranges
}

func (g *Range) follows(r Record, attempt uint64) bool {
	return g.Partition == r.Partition && g.Attempt == attempt && r.Offset == g.Offset+topic.Offset(g.Count)
}

// takeWaiting leases records whose next delivery is due.
func (t *Table) takeWaiting(now time.Time, n *int, src Source, may func(topic.PartitionID) bool,
	give func(Record, uint64, Mark)) {
	var later []retry
	for *n > 0 && len(t.waiting) > 0 {
		w := t.waiting[0]
		c, _, ok := src(w.Partition)
		over := !ok || c.Settled(w.Offset)
		if w.due.After(now) && !over {
			break
		}
		heap.Pop(&t.waiting)
		if over {
			t.settled(w.Record, w.mark)
			continue
		}
		a, h := c.Attempt(w.Offset), t.heldAt(w.Record)
		switch due := t.dueOf(&a); {
		case h != nil: // leased before this table existed, or queued twice
			if h.mark == unknown {
				h.mark = w.mark
			}
		case due.After(now): // postponed again since
			later = append(later, retry{w.Record, due, w.mark})
		case !may(w.Partition):
			later = append(later, w)
		default:
			give(w.Record, a.Count+1, w.mark)
		}
	}
	for _, w := range later {
		heap.Push(&t.waiting, w)
	}
}

// dueOf returns when a record can be delivered again.
func (t *Table) dueOf(a *state.Attempt) time.Time {
	if t.When == nil || a.DueMs == 0 {
		return time.UnixMilli(a.DueMs)
	}
	return t.When(a.DueMs)
}

// takeNew leases new records.
func (t *Table) takeNew(now time.Time, p *part, n *int, src Source, give func(Record, uint64, Mark)) {
	c, end, ok := src(p.id)
	if !ok {
		return
	}
	t.reach(p, c)
	markedBelow := t.markedBelow(p, end)
	for ; p.next < end && *n > 0 && !t.mustWait(); p.pass(p.next + 1) {
		mark := Free
		if p.next < markedBelow {
			if len(p.marks) == 0 || p.queued >= t.queueMax() {
				t.awaitsMarks = true
				return
			}
			mark = p.marks[0]
		}
		r, a := Record{p.id, p.next}, c.Attempt(p.next)
		h, due := t.heldAt(r), t.dueOf(&a)
		switch {
		case mark == Skipped || c.Settled(p.next) || t.enqueue(p, p.next, mark):
		case h != nil:
			h.mark = mark
		case a.Count > 0 && due.After(now):
			heap.Push(&t.waiting, retry{r, due, mark})
		default:
			give(r, a.Count+1, mark)
		}
	}
}

// reach skips the records below the ack floor, except settled ones that are to be delivered again.
func (t *Table) reach(p *part, c *state.Cursor) {
	from := p.next
	p.pass(c.AckFloor)
	if p.replays != c.Replays {
		p.replays, p.again, from = c.Replays, nil, 0
	}
	if from == p.next {
		return
	}
	for at := range c.PendingReplays() {
		switch {
		case at >= p.next: // it will be delivered anyway
			return
		case at < from:
		case t.marked:
			p.again = append(p.again, at)
		default:
			heap.Push(&t.waiting, retry{Record{p.id, at}, t.now, Free})
		}
	}
}

// mustWait reports whether a failed record blocks all others. With maxInFlight 1, records are delivered strictly in
// order.
func (t *Table) mustWait() bool { return t.maxInFlight == 1 && len(t.waiting) > 0 }

func recordAt(p rows.Place) Record {
	return Record{topic.PartitionID(p.ID), topic.Offset(p.Offset)}
}

func (t *Table) heldAt(r Record) *held { return t.held.Get(uint64(r.Partition), int64(r.Offset)) }

func (t *Table) hold(r Record, h held) {
	t.held.Set(uint64(r.Partition), int64(r.Offset), h)
	t.count[h.member]++
	t.endAt(h.until)
}

func (t *Table) release(r Record, m Member) {
	t.held.Delete(uint64(r.Partition), int64(r.Offset))
	if t.count[m]--; t.count[m] == 0 {
		delete(t.count, m)
	}
}

// endAt records when a lease expires.
func (t *Table) endAt(at time.Time) {
	if t.ends.IsZero() || at.Before(t.ends) {
		t.ends = at
	}
}

// Held returns the number of records that are leased to a member.
func (t *Table) Held(m Member) int { return t.count[m] }

// InFlight returns the number of leased records.
func (t *Table) InFlight() int { return t.held.Len() }

// Register adds a lease from before this table was created. It returns false if another member has got the record
// since.
func (t *Table) Register(now time.Time, m Member, r Record, attempt uint64) bool {
	if h := t.heldAt(r); h != nil {
		return h.member == m && h.attempt == attempt
	}
	t.hold(r, held{member: m, attempt: attempt, until: now.Add(t.ackWait)})
	return true
}

// Holds reports whether a delivery is leased to a member, and nothing is proposed for it.
func (t *Table) Holds(m Member, r Record, attempt uint64) bool {
	h := t.heldAt(r)
	return h != nil && h.member == m && h.attempt == attempt && !h.settling
}

// Transfer moves a lease to another member, if from holds it. Like Settle, it marks the record until Done or Undo.
func (t *Table) Transfer(from, to Member, r Record, attempt uint64) bool {
	if !t.Holds(from, r, attempt) {
		return false
	}
	h := *t.heldAt(r)
	h.member, h.settling = to, true
	t.release(r, from)
	t.hold(r, h)
	return true
}

// GiveBack ends the lease of a record that never reached its member. The record can be leased again from due on.
func (t *Table) GiveBack(m Member, r Record, attempt uint64, due time.Time) {
	if t.Holds(m, r, attempt) {
		t.Done(r, due)
	}
}

// Keep ends the leases of records that have never reached the member, which are those for which holds returns false.
func (t *Table) Keep(now time.Time, m Member, holds func(Record, uint64) bool) {
	for p, h := range t.held.All() {
		if r := recordAt(p); h.member == m && !h.settling && !holds(r, h.attempt) {
			t.Done(r, now)
		}
	}
}

// Verdict is the result of checking a settlement.
type Verdict uint8

// Verdicts.
const (
	Accepted Verdict = iota // the caller must propose it
	Settled                 // the record is settled already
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
	case h == nil && attempt > c.Attempt(r.Offset).Count: // nobody holds it, so that delivery never happened
		return Stale
	case h == nil:
		t.hold(r, held{member: m, attempt: attempt, until: now.Add(t.ackWait), settling: true})
		return Accepted
	case h.member != m || h.attempt != attempt:
		return Stale
	case h.settling:
		return Settled // already proposed; the first settlement counts
	}
	h.settling = true
	return Accepted
}

// Extend restarts the ack wait of a record.
func (t *Table) Extend(now time.Time, m Member, r Record, attempt uint64) bool {
	h := t.heldAt(r)
	if h == nil || h.member != m || h.attempt != attempt {
		return false
	}
	h.until = now.Add(t.ackWait)
	return true
}

// Done reports that a settlement was applied. The record is settled or, if due is set, will be delivered again from
// then on.
func (t *Table) Done(r Record, due time.Time) {
	h := t.heldAt(r)
	if h == nil {
		return
	}
	mark := h.mark
	t.release(r, h.member)
	switch {
	case due.IsZero():
		t.settled(r, mark)
	case mark != unknown: // else it is waiting already, or was not checked
		t.again(retry{r, due, mark})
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
		h.settling, h.until = false, now.Add(t.ackWait)
		t.endAt(h.until)
	}
}

// Ended is a delivery that ended without a settlement.
type Ended struct {
	Record
	Attempt uint64
}

// Expire marks and returns the records whose leases have expired, in order.
func (t *Table) Expire(now time.Time) []Ended {
	if t.ends.IsZero() || t.ends.After(now) {
		return nil
	}
	list := t.end(func(h *held) bool { return !h.until.After(now) })
	t.ends = time.Time{}
	for _, h := range t.held.All() {
		if !h.settling {
			t.endAt(h.until)
		}
	}
	return list
}

// Leave marks and returns the records that are leased to a member, in order.
func (t *Table) Leave(m Member) []Ended { return t.end(func(h *held) bool { return h.member == m }) }

func (t *Table) end(which func(*held) bool) (list []Ended) {
	for p, h := range t.held.All() {
		if !h.settling && which(h) {
			h.settling = true
			list = append(list, Ended{recordAt(p), h.attempt})
		}
	}
	slices.SortFunc(list, func(a, b Ended) int { return a.compare(b.Record) })
	return list
}

// NextExpiry returns when the next lease may expire. Zero means never.
func (t *Table) NextExpiry() time.Time { return t.ends }

// Due returns when the next lease may expire or the next delivery is due. Zero means never.
func (t *Table) Due() (due time.Time) {
	due = t.ends
	if len(t.waiting) > 0 && (due.IsZero() || t.waiting[0].due.Before(due)) {
		due = t.waiting[0].due
	}
	return due
}
