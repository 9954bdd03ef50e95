package group

import (
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/broker/internal/request"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/policy"
	"github.com/waxwing-mq/waxwing/internal/rows"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// coordinator assigns the records of one consumer group, on the leader. While the group has members or leases, a loop
// leases records and ends expired leases.
type coordinator struct {
	options    *Options
	work       *sync.WaitGroup
	name       topic.Name
	id         state.GroupID
	resets     uint64
	secret     [16]byte      // random; see nameOf
	leasesFrom time.Time     // no records are leased before this time
	wake       chan struct{} // cap 1

	mu      sync.Mutex
	closed  *request.Error           // Guarded by mu. Why the coordinator has ended.
	running bool                     // Guarded by mu. The loop is running.
	table   *lease.Table             // Guarded by mu.
	members map[lease.Member]*member // Guarded by mu.
	skipped skippedRecords           // Guarded by mu.
	times   settleTimes              // Guarded by mu.
}

var errNotCoordinator = request.Rejected(protocol.CodeNotLeader,
	"the coordinator of the group has moved to another node")

// ErrReset ends the registrations of a group that was reset.
var ErrReset = request.New(protocol.CodeNotLeader, "the group was reset; register again")

// group returns the current state of the group, or why it can have no coordinator here.
func (l *coordinator) group(view *state.View) (*state.Group, *request.Error) {
	return Current(view, l.name, l.id, l.resets)
}

// Current returns a group, unless it was deleted or reset since it had this ID and number of resets.
func Current(view *state.View, name topic.Name, id state.GroupID, resets uint64) (*state.Group, *request.Error) {
	g, ok := view.Group(name)
	switch {
	case !ok || g.ID != id:
		return nil, NotFound(name)
	case g.Resets != resets:
		return nil, ErrReset
	}
	return g, nil
}

func (l *coordinator) signal() { tick.Wake(l.wake) }

// close tells all members that this coordinator has ended, and why.
func (l *coordinator) close(fail *request.Error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed != nil {
		return
	}
	l.closed = fail
	for _, m := range l.members {
		m.Receiver.Ended(fail)
	}
	clear(l.members)
	l.signal()
}

// join registers a member with the records that it already holds. A member of the same name is replaced: it has
// reconnected.
func (l *coordinator) join(m *member, records []protocol.HeldRecord) *request.Error {
	view, subject := l.options.Replica.View(), l.options.Authority.Policy().For(string(m.Principal))
	g, fail := l.group(view)
	if fail != nil {
		return fail
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed != nil {
		return l.closed
	}
	if old := l.members[m.Name]; old != nil {
		old.Receiver.Ended(errReplaced)
	}
	m.coordinator, l.members[m.Name] = l, m
	l.table.Configure(settingsOf(g))
	now := time.Now()
	releaseUnclaimed(l.table, now, m.Name, records)
	for _, h := range records {
		id, at := topic.PartitionID(h.ID), topic.Offset(h.Offset)
		if p, _ := view.Partition(id); !subject.Decide(policy.Consume, p.Topic).Allow || at >= view.Stable(id) {
			continue
		}
		// Any other delivery is over or never happened.
		if c, ok := view.Cursor(l.id, id); ok && !c.Settled(at) && h.Attempt == c.Attempt(at).Count+1 {
			l.table.Register(now, m.Name, lease.Record{Partition: id, Offset: at}, h.Attempt)
		}
	}
	l.startLocked()
	return nil
}

// startLocked starts or wakes the loop.
func (l *coordinator) startLocked() {
	if !l.running {
		l.running = true
		l.work.Go(l.loop)
	}
	l.signal()
}

var errReplaced = request.New(protocol.CodeConflict, "the member has reconnected over another connection")

// suspend leases no more records to the member. It keeps those that it holds.
func (m *member) suspend() {
	m.coordinator.mu.Lock()
	defer m.coordinator.mu.Unlock()
	m.Window = 0
}

// Leave implements Registration.
func (m *member) Leave(delivered []protocol.HeldRecord) {
	m.remove(func(now time.Time, table *lease.Table) { releaseUnclaimed(table, now, m.Name, delivered) })
}

// disconnect removes a member that can no longer say what it received. All records that it holds count as delivered.
func (m *member) disconnect() { m.remove(func(time.Time, *lease.Table) {}) }

// remove ends the registration. free first frees the records that were never delivered. A member that has
// reconnected stays.
func (m *member) remove(free func(time.Time, *lease.Table)) {
	l := m.coordinator
	l.mu.Lock()
	if l.members[m.Name] != m {
		l.mu.Unlock()
		return
	}
	delete(l.members, m.Name)
	free(time.Now(), l.table)
	ended := l.table.Leave(m.Name)
	l.mu.Unlock()
	l.endDeliveries(ended, false)
	l.signal()
}

// releaseUnclaimed frees the records that a member does not claim to hold.
func releaseUnclaimed(table *lease.Table, now time.Time, name lease.Member, records []protocol.HeldRecord) {
	var claimed rows.Rows[uint64]
	for _, h := range records {
		claimed.Set(h.ID, h.Offset, h.Attempt)
	}
	table.Keep(now, name, func(r lease.Record, attempt uint64) bool {
		h := claimed.Get(uint64(r.Partition), int64(r.Offset))
		return h != nil && *h == attempt
	})
}

// GiveBack implements Registration.
func (m *member) GiveBack(g lease.Range, after time.Duration) {
	l := m.coordinator
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.members[m.Name] != m {
		return
	}
	due := time.Now().Add(after)
	for i := range g.Count {
		l.table.GiveBack(m.Name, lease.Record{Partition: g.Partition, Offset: g.Offset + topic.Offset(i)}, g.Attempt,
			due)
	}
	l.signal()
}

// watchedPartitions are the partitions of a group, as the coordinator's loop last saw them.
type watchedPartitions struct {
	generation uint64 // of topics
	waiters    []*storage.Waiter
	lookahead  lookahead
}

// loop leases records until the group has neither members nor leases, or the coordinator ends.
func (l *coordinator) loop() {
	var p watchedPartitions
	defer func() { l.cancel(&p) }()
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		again, more := l.runOnce(&p)
		if !more {
			return
		}
		wait := time.Hour
		if !again.IsZero() {
			wait = max(time.Until(again), time.Millisecond)
		}
		timer.Reset(wait)
		select {
		case <-l.wake:
		case <-timer.C:
		}
	}
}

func (l *coordinator) cancel(p *watchedPartitions) {
	p.lookahead.cancel(l.options.Store)
	for _, w := range p.waiters {
		l.options.Store.RemoveWaiter(w)
	}
}

// runOnce ends expired deliveries, leases records to members, and returns when to run again without a signal.
func (l *coordinator) runOnce(p *watchedPartitions) (again time.Time, more bool) {
	view := l.options.Replica.View()
	g, fail := l.group(view)
	if fail != nil {
		l.close(fail)
		return time.Time{}, false
	}
	fresh := l.watchPartitions(p, view, g)
	l.mu.Lock()
	if more = l.closed == nil && (len(l.members) > 0 || l.table.InFlight() > 0); !more {
		l.running = false
		l.mu.Unlock()
		return time.Time{}, false
	}
	view = l.options.Replica.View() // the table may know of settlements that the older view lacks
	l.table.Configure(settingsOf(g))
	if fresh {
		l.table.SetParts(Partitions(view, g), l.source(view))
	}
	now := time.Now()
	ended := l.table.Expire(now)
	var blind lease.Record
	var look bool
	switch {
	case now.Before(l.leasesFrom):
		again = l.leasesFrom
	case !g.Paused:
		l.leaseLocked(now, view)
		if needsLookahead(&g.Spec) || l.table.AwaitsMarks() {
			blind, look = l.unmarkedLocked(view)
		}
	}
	if again.IsZero() && !look {
		l.reportIdleLocked()
	}
	if again = earlier(again, l.table.NextExpiry()); len(l.members) > 0 {
		again = earlier(again, l.table.Due())
	}
	l.mu.Unlock()
	l.endDeliveries(ended, true)
	if look {
		again = earlier(again, l.lookAhead(&p.lookahead, &g.Spec, blind))
	}
	return earlier(again, l.settleSkipped()), true
}

// reportIdleLocked tells each member without leases, once, that there are no records for it.
func (l *coordinator) reportIdleLocked() {
	for _, m := range l.members {
		if !m.idleSent && l.table.Held(m.Name) == 0 {
			m.idleSent = true
			m.Receiver.Leased(nil, 0)
		}
	}
}

// earlier returns the earlier of two times. The zero time means never.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

func settingsOf(g *state.Group) (ackWait time.Duration, maxInFlight int) {
	return g.Spec.AckWait, int(min(g.Spec.MaxInFlight, 1<<30))
}

// watchPartitions requests a signal for new records, and reports whether the set of partitions has changed.
func (l *coordinator) watchPartitions(p *watchedPartitions, view *state.View, g *state.Group) (fresh bool) {
	if fresh = p.generation != view.Generation(); fresh {
		l.cancel(p)
		p.generation, p.waiters = view.Generation(), nil
		for _, id := range Partitions(view, g) {
			p.waiters = append(p.waiters, &storage.Waiter{Partition: id, From: -1, Wake: l.signal})
		}
	}
	for _, w := range p.waiters {
		part, _ := view.Partition(w.Partition)
		if w.From == part.Next { // still waiting: a partition's end advances before its records are readable
			continue
		}
		l.options.Store.RemoveWaiter(w)
		w.From = part.Next
		if !l.options.Store.AddWaiter(w) {
			l.signal()
		}
	}
	return fresh
}

// Partitions lists the partitions that a group consumes.
func Partitions(view *state.View, g *state.Group) (ids []topic.PartitionID) {
	view.TopicsOf(&g.Spec, func(t *state.Topic) bool {
		ids = append(ids, t.Partitions...)
		return true
	})
	return ids
}

// source reads the state as it is now.
func (l *coordinator) source(view *state.View) lease.Source {
	return func(id topic.PartitionID) (*state.Cursor, topic.Offset, bool) {
		c, ok := view.Cursor(l.id, id)
		if !ok {
			return nil, 0, false
		}
		return c, view.Stable(id), true
	}
}

// leaseLocked leases to every member the records that it may have, up to its window.
func (l *coordinator) leaseLocked(now time.Time, view *state.View) {
	source := l.source(view)
	for _, m := range l.members {
		may := l.allowedPartitions(m.Principal, view)
		if may == nil {
			continue // the node that it is connected to ends it
		}
		if ranges := l.table.Take(now, m.Name, m.Window-l.table.Held(m.Name), source, may); len(ranges) > 0 {
			m.Receiver.Leased(ranges, view.Applied())
		}
	}
}

// allowedPartitions returns a check for the partitions that an identity may read. It is nil if the identity may not
// consume the group.
func (l *coordinator) allowedPartitions(p identity.Principal, view *state.View) func(topic.PartitionID) bool {
	subject := l.options.Authority.Policy().For(string(p))
	if !subject.DecideGroup(l.name).Allow {
		return nil
	}
	return func(id topic.PartitionID) bool {
		part, ok := view.Partition(id)
		return ok && subject.Decide(policy.Consume, part.Topic).Allow
	}
}
