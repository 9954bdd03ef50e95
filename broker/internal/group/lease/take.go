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
func (k *taking) wantsNew() bool {
	return k.Room > 0 && (k.maxInFlight != 1 || len(k.next)+len(k.retries)+len(k.suspects) == 0)
}

func (k *taking) give(r Record, attempt uint64, mark Mark) {
	k.hold(r, held{holder: k.holder, attempt: attempt, since: k.now, until: k.now.Add(k.ackWait), mark: mark,
		started: !k.Buffers, toStalled: k.Stalled})
	k.Room--
	if last := len(k.ranges) - 1; last >= 0 && k.ranges[last].follows(r, attempt) {
		k.ranges[last].Count++
		return
	}
	k.ranges = append(k.ranges, Range{r, 1, attempt})
}

func (g *Range) follows(r Record, attempt uint64) bool {
	return g.Partition == r.Partition && g.Attempt == attempt && r.Offset == g.Offset+topic.Offset(g.Count)
}

// takeFailed leases one suspect, or else retries that are due.
func (k *taking) takeFailed() {
	if k.Room > 0 && (k.holder.active == 0 || k.Drains) {
		if w, attempt, ok := k.nextDue(&k.suspects); ok {
			k.takeSuspect(w, attempt)
		}
	}
	k.takeWaiting(&k.retries)
}

func (k *taking) takeSuspect(w retry, attempt uint64) {
	wait := k.isolation(attempt)
	if overdue := w.due.Add(wait); k.holder.active > 0 && overdue.After(k.now) {
		heap.Push(&k.suspects, w)
		k.lookAgain(overdue)
	} else {
		k.give(w.Record, attempt, w.mark)
		h := k.heldAt(w.Record)
		h.suspect, h.alone, k.holder.isolated = true, true, k.now.Add(wait)
	}
	k.Room = 0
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

func (k *taking) takeWaiting(from *waiting) {
	for k.Room > 0 {
		w, attempt, ok := k.nextDue(from)
		if !ok {
			return
		}
		k.give(w.Record, attempt, w.mark)
	}
}

// nextDue removes the first record that is due and that the member may get. attempt is the number of that delivery.
func (k *taking) nextDue(from *waiting) (_ retry, attempt uint64, ok bool) {
	var later []retry
	defer func() {
		for _, w := range later {
			heap.Push(from, w)
		}
	}()
	for len(*from) > 0 && (*from)[0].isDue(k.now, k.src) {
		w := heap.Pop(from).(retry)
		c, _, ok := k.src(w.Partition)
		if !ok || c.Settled(w.Offset) {
			k.settled(w.Record, w.mark)
			delete(k.former, w.Record)
			continue
		}
		a := c.Attempt(w.Offset)
		h := k.heldAt(w.Record)
		switch due := k.dueOf(&a); {
		case h != nil: // leased before this table existed, or queued twice
			if h.mark == unknown {
				h.mark = w.mark
			}
		case due.After(k.now): // postponed again since
			later = append(later, retry{w.Record, due, w.mark})
			k.lookAgain(due)
		case !k.May(w.Partition):
			later = append(later, w)
		default:
			return w, a.Count + 1, true
		}
	}
	if len(later) > 0 && len(*from) > 0 {
		k.lookAgain((*from)[0].due)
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
func (k *taking) takeNew(p *part) {
	list := make([]unread, 0, 1)
	for _, o := range p.merged {
		if c, end, ok := k.src(o.id); ok {
			k.reach(o, c)
			if o.next < end || len(o.again) > 0 {
				list = append(list, unread{o, c, end, k.markedBelow(o, end)})
			}
		}
	}
	for k.wantsNew() {
		switch u := firstOf(list); {
		case u == nil:
			p.moveTo(nil)
		case u.lacksMark():
			p.moveTo(nil)
			u.moveTo(&k.unmarked)
		case k.isFull(u.part):
			p.moveTo(nil)
			u.moveTo(&k.full)
		default:
			k.takeNext(u)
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
func (k *taking) takeNext(u *unread) {
	r := Record{u.id, u.next}
	mark := Free
	if u.next < u.markedBelow {
		mark = u.marks[0].Mark
	}
	k.pass(u.part, u.next+1)
	if mark == Skipped || u.cursor.Settled(r.Offset) || k.enqueue(u.part, r.Offset, mark) {
		return
	}
	switch a, h := u.cursor.Attempt(r.Offset), k.heldAt(r); {
	case h != nil:
		h.mark = mark
	case a.Count > 0 && k.dueOf(&a).After(k.now):
		heap.Push(&k.retries, retry{r, k.dueOf(&a), mark})
	default:
		k.give(r, a.Count+1, mark)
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
