package lease

import (
	"container/heap"
	"math"
	"time"

	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// retryLeadMax is how much more of the members' time retries may get than first deliveries, while there are both.
const retryLeadMax = time.Second

// Taker is a member that has room for records.
type Taker struct {
	Name    Member
	Room    int
	May     func(topic.PartitionID) bool // whether it can get the records of a partition
	Buffers bool                         // the records do not count as started until Keep says so
	Drains  bool                         // while a suspect waits, it gets nothing until it holds nothing
	Stalled bool                         // it has let a lease expire, and has settled nothing since
}

// taking is one call of Take.
type taking struct {
	*Table
	Taker
	src    Source
	holder *holder
	ranges []Range
}

// Take leases records to a member.
func (t *Table) Take(now time.Time, m Taker, src Source) []Range {
	t.now = now
	if t.maxInFlight > 0 {
		m.Room = min(m.Room, t.maxInFlight-t.held.Len())
	}

	k := taking{Table: t, Taker: m, src: src, holder: t.holderOf(m.Name)}
	defer t.dropIfEmpty(k.holder)

	if k.holder.isolated.After(now) {
		return nil
	}
	if t.retryLead < retryLeadMax || t.maxInFlight == 1 { // In strict order, new records never go first.
		k.takeFailed()
	}

	k.takeWaiting(&t.next)
	for n := len(t.ready); n > 0 && len(t.ready) > 0 && k.wantsNew(); n-- {
		p := t.ready[0]
		p.moveTo(&t.ready)
		if m.May(p.id) {
			k.takeNew(p)
		}
	}

	if k.Room > 0 && (len(t.unmarked) == 0 || len(k.ranges) == 0) { // no first delivery is left to make way for
		if len(t.unmarked) == 0 {
			t.retryLead = 0
		}
		k.takeFailed()
	}
	return k.ranges
}

// wantsNew reports whether a new record may be leased. With maxInFlight 1, records are delivered strictly in order.
func (t *taking) wantsNew() bool {
	return t.Room > 0 && (t.maxInFlight != 1 || len(t.next)+len(t.retries)+len(t.suspects) == 0)
}

func (t *taking) give(r Record, attempt uint64, mark Mark) {
	t.hold(r, held{holder: t.holder, attempt: attempt, since: t.now, until: t.now.Add(t.ackWait), mark: mark,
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

// takeFailed leases one suspect, or else retries that are due.
func (t *taking) takeFailed() {
	if t.Room > 0 && (t.holder.active == 0 || t.Drains) {
		if w, attempt, ok := t.nextDue(&t.suspects); ok {
			t.takeSuspect(w, attempt)
		}
	}
	t.takeWaiting(&t.retries)
}

func (t *taking) takeSuspect(w retry, attempt uint64) {
	wait := t.isolation(attempt)
	if overdue := w.due.Add(wait); t.holder.active > 0 && overdue.After(t.now) {
		heap.Push(&t.suspects, w)
		t.lookAgain(overdue)
	} else {
		t.give(w.Record, attempt, w.mark)
		h := t.heldAt(w.Record)
		h.suspect, h.alone, t.holder.isolated = true, true, t.now.Add(wait)
	}
	t.Room = 0
}

// isolationMin is for how long the first delivery of a suspect may keep the other handlers of a member idle.
const isolationMin = 5 * time.Second

// isolation returns how long a suspect waits for its member to hold nothing, and how long it then stays alone. That
// doubles with each delivery. It has no limit for the last one, since the record dies if the member crashes.
func (t *Table) isolation(attempt uint64) time.Duration {
	if t.MaxDeliver > 0 && attempt >= t.MaxDeliver || attempt > 20 {
		return math.MaxInt64
	}
	return isolationMin << (attempt - 1)
}

func (t *Table) lookAgain(at time.Time) {
	if !t.hiddenDue.After(t.now) || at.Before(t.hiddenDue) {
		t.hiddenDue = at
	}
}

func (t *taking) takeWaiting(from *waiting) {
	for t.Room > 0 {
		w, attempt, ok := t.nextDue(from)
		if !ok {
			return
		}
		t.give(w.Record, attempt, w.mark)
	}
}

// nextDue removes the first record that is due and that the member may get. attempt is the number of that delivery.
func (t *taking) nextDue(from *waiting) (_ retry, attempt uint64, ok bool) {
	var later []retry
	defer func() {
		for _, w := range later {
			heap.Push(from, w)
		}
	}()

	for len(*from) > 0 && (*from)[0].isDue(t.now, t.src) {
		w := heap.Pop(from).(retry)
		c, _, ok := t.src(w.Partition)
		if !ok || c.Settled(w.Offset) {
			t.settled(w.Record, w.mark)
			delete(t.former, w.Record)
			continue
		}

		a := c.Attempt(w.Offset)
		h := t.heldAt(w.Record)
		switch due := t.dueOf(&a); {
		case h != nil: // leased before this table existed, or queued twice
			if h.mark == unknown {
				h.mark = w.mark
			}
		case due.After(t.now): // postponed again since
			later = append(later, retry{w.Record, due, w.mark})
			t.lookAgain(due)
		case !t.May(w.Partition):
			later = append(later, w)
		default:
			return w, a.Count + 1, true
		}
	}

	if len(later) > 0 && len(*from) > 0 {
		t.lookAgain((*from)[0].due)
	}
	return retry{}, 0, false
}

// dueOf returns when a record can be delivered again.
func (t *Table) dueOf(a *state.Attempt) time.Time {
	if t.When == nil || a.DueMs == 0 {
		return time.UnixMilli(a.DueMs)
	}
	return t.When(a.DueMs)
}

// unread is a partition with new records.
type unread struct {
	*part
	cursor           *state.Cursor
	end, markedBelow topic.Offset
}

// takeNew leases new records of a partition, and of those that are read with it. It takes the partition off the list of
// ready ones if it must wait, for records or for whichever partition holds it up.
func (t *taking) takeNew(p *part) {
	list := make([]unread, 0, 1)
	for _, o := range p.merged {
		if c, end, ok := t.src(o.id); ok {
			t.reach(o, c)
			if o.next < end || len(o.again) > 0 {
				list = append(list, unread{o, c, end, t.markedBelow(o, end)})
			}
		}
	}

	for t.wantsNew() {
		switch u := firstOf(list); {
		case u == nil:
			p.moveTo(nil)
		case u.lacksMark():
			p.moveTo(nil)
			u.moveTo(&t.unmarked)
		case t.isFull(u.part):
			p.moveTo(nil)
			u.moveTo(&t.full)
		default:
			t.takeNext(u)
			continue
		}
		return
	}
}

func (u *unread) lacksMark() bool {
	return len(u.again) > 0 || u.next < u.markedBelow && len(u.marks) == 0
}

// firstOf returns the partition whose next record comes first, or one for which that is not known yet, or nil.
func firstOf(list []unread) (first *unread) {
	for i := range list {
		switch u := &list[i]; {
		case u.lacksMark():
			return u
		case u.next >= u.end:
		case first == nil || u.marks[0].Rank < first.marks[0].Rank:
			first = u
		}
	}
	return first
}

// takeNext leases the next record of a partition, unless it needs no delivery or must wait.
func (t *taking) takeNext(u *unread) {
	r := Record{u.id, u.next}
	mark := Free
	if u.next < u.markedBelow {
		mark = u.marks[0].Mark
	}

	t.pass(u.part, u.next+1)
	if mark == Skipped || u.cursor.Settled(r.Offset) || t.enqueue(u.part, r.Offset, mark) {
		return
	}

	switch a, h := u.cursor.Attempt(r.Offset), t.heldAt(r); {
	case h != nil:
		h.mark = mark
	case a.Count > 0 && t.dueOf(&a).After(t.now):
		heap.Push(&t.retries, retry{r, t.dueOf(&a), mark})
	default:
		t.give(r, a.Count+1, mark)
	}
}

// Ready estimates how many records Take could lease now, up to about most. 0 is exact.
func (t *Table) Ready(now time.Time, most int, src Source) (n int) {
	for _, w := range []waiting{t.next, t.retries, t.suspects} {
		if len(w) > 0 && w[0].isDue(now, src) {
			n += len(w)
		}
	}

	for _, p := range t.ready {
		if n >= most {
			break
		}
		_, end, _ := src(p.id)
		n += int(min(max(end-p.next, 1), topic.Offset(most)))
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

	for _, w := range []waiting{t.next, t.retries, t.suspects} {
		if len(w) > 0 {
			consider(w[0].due)
		}
	}

	for _, h := range t.holders {
		consider(h.isolated)
	}

	consider(t.hiddenDue)
	return due
}
