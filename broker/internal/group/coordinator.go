package group

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/offsetmap"
	"github.com/waxwing-mq/waxwing/internal/policy"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/internal/tier"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// coordinator assigns the records of one consumer group, on the leader. From its first member or lease on, a loop
// leases records and ends expired leases. The loop ends a coordinator that has been idle for some time.
type coordinator struct {
	options    *Options
	all        *Coordinators
	name       topic.Name
	id         state.GroupID
	resets     uint64
	leasesFrom time.Time     // no records are leased before this time
	wake       chan struct{} // cap 1
	refresh    atomic.Bool   // any partition may have records to replay

	mu      sync.Mutex
	closed  *apierror.Error          // Guarded by mu. Why the coordinator has ended.
	table   *lease.Table             // Guarded by mu.
	members map[lease.Member]*member // Guarded by mu.
	skipped skippedRecords           // Guarded by mu.
	times   settleTimes              // Guarded by mu.

	// Guarded by mu.
	ackWait  time.Duration
	turns    uint64                              // how often a member has got records
	recallAt time.Time                           // when to look for records that wait in buffers; zero = never
	takers   map[lease.Member]identity.Principal // who has detached leases, as far as this leader has seen

	// Guarded by mu.
	payer     identity.Principal // for whom the loop was started
	share     Share              // of the payer; nil = the loop was not started
	charged   int                // bytes
	spare     int                // bytes for further single records
	overdrawn bool               // the payer has more than its share
	idleUntil time.Time

	deadLetters []*deadLetterRequest // Guarded by mu. deadLetterLoop works on the first, and runs while there is one.

	repeated []*repeatedSettlement // Guarded by mu.
}

var errNotCoordinator = apierror.Rejected(protocol.CodeNotLeader,
	"the coordinator of the group has moved to another node")

// ErrReset ends the registrations of a group that was reset.
var ErrReset = apierror.New(protocol.CodeNotLeader, "the group was reset; register again")

// group returns the current state of the group, or why it can have no coordinator here.
func (c *coordinator) group(view *state.View) (*state.Group, *apierror.Error) {
	return Current(view, c.name, c.id, c.resets)
}

// Current returns a group, unless it was deleted or reset since it had this ID and number of resets.
func Current(view *state.View, name topic.Name, id state.GroupID, resets uint64) (*state.Group, *apierror.Error) {
	g, ok := view.Group(name)
	switch {
	case !ok || g.ID != id:
		return nil, NotFound(name)
	case g.Resets != resets:
		return nil, ErrReset
	}
	return g, nil
}

func (c *coordinator) signal() { tick.Wake(c.wake) }

// close tells all members that this coordinator has ended, and why.
func (c *coordinator) close(fail *apierror.Error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closeLocked(fail)
}

func (c *coordinator) closeLocked(fail *apierror.Error) {
	if c.closed != nil {
		return
	}
	c.closed = fail
	for _, m := range c.members {
		m.Receiver.Ended(fail)
	}
	clear(c.members)
	c.answerRepeatsLocked(ErrNoAnswer)
	c.signal()
}

// join registers a member with the records that it already holds. A member of the same name is replaced: it has
// reconnected.
func (c *coordinator) join(m *member, records []protocol.HeldRecord) *apierror.Error {
	view := c.options.Replica.View()
	subject := c.options.Authority.Policy().For(string(m.Principal))
	g, fail := c.group(view)
	if fail != nil {
		return fail
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed != nil {
		return c.closed
	}
	if old := c.members[m.Name]; old != nil && old.Epoch > m.Epoch {
		return errReplaced
	} else if old != nil {
		old.Receiver.Ended(errReplaced)
	}
	c.turns++
	m.coordinator, m.turn, c.members[m.Name] = c, c.turns, m
	c.configureLocked(g)
	c.startLocked(m.Principal)
	_, room := c.share(0)
	now := time.Now()
	before := c.table.RecordBytes()
	for _, h := range records {
		if c.table.RecordBytes()-before > max(room, 0) { // the others are delivered again
			break
		}
		id := topic.PartitionID(h.ID)
		at := topic.Offset(h.Offset)
		p, _ := view.Partition(id)
		if !g.Spec.Matches(p.Topic) || !subject.Decide(policy.Consume, p.Topic).Allow || at >= view.Stable(id) {
			continue
		}

		r := lease.Record{Partition: id, Offset: at}
		if !c.table.WasLeased(m.Name, r, h.Attempt) && !c.mayInherit(now, g, r, h.Attempt) {
			continue
		}

		// Any other delivery is over or never happened.
		if cursor, ok := view.Cursor(c.id, id); ok && !cursor.Settled(at) && h.Attempt == cursor.Attempt(at).Count+1 {
			c.table.Register(now, m.Name, r, h.Attempt, !m.Buffers)
		}
	}
	claimed := c.table.RecordBytes() - before // counted now, since more members may come before the loop runs
	c.charged += claimed
	c.share(claimed)
	c.table.Keep(m.Name, among(records), false, now.Add(c.ackWait))
	if m.Buffers {
		m.recallLocked(now) // the answer has its demand, and shows how far away it is
	} else {
		m.demand = m.Window
	}
	return nil
}

func (c *coordinator) configureLocked(g *state.Group) {
	c.table.Configure(settingsOf(g))
	c.ackWait = g.Spec.AckWait
	c.table.MaxDeliver = g.Spec.MaxDeliver
}

// startLocked wakes the loop, or starts it with memory of an identity.
func (c *coordinator) startLocked(payer identity.Principal) {
	c.idleUntil = (time.Time{})
	if c.share == nil {
		c.payer, c.share = payer, c.options.Share(payer)
		c.all.work.Go(c.loop)
	}
	c.signal()
}

var errReplaced = apierror.New(protocol.CodeConflict, "the member has reconnected over another connection")

// Leave implements Registration. A member that has reconnected stays.
func (m *member) Leave(delivered []protocol.HeldRecord) {
	l := m.coordinator
	l.mu.Lock()
	if l.members[m.Name] != m {
		l.mu.Unlock()
		return
	}

	delete(l.members, m.Name)
	l.table.Keep(m.Name, among(delivered), true, time.Time{})
	ended := l.table.Leave(time.Now(), m.Name)
	l.mu.Unlock()

	l.endDeliveries(ended, causeLeft)
	l.signal()
}

// Suspend implements Registration.
func (m *member) Suspend(sent []protocol.HeldRecord) { m.suspend(among(sent)) }

// suspend keeps a member's records for it, and leases it no more. Only those for which sent is true can have arrived.
func (m *member) suspend(sent func(lease.Record, uint64) bool) {
	l := m.coordinator
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.members[m.Name] != m || !m.awayUntil.IsZero() {
		return
	}

	m.Window, m.node, m.awayUntil = 0, "", time.Now().Add(protocol.RejoinTime)
	l.table.Keep(m.Name, sent, false, m.awayUntil)
	if _, active := l.table.Held(m.Name); active == 0 {
		delete(l.members, m.Name)
	}
	l.signal()
}

// removeLostLocked removes the members that have not come back. It returns their records, and when to look again.
func (c *coordinator) removeLostLocked(now time.Time) (ended []lease.Ended, again time.Time) {
	for name, m := range c.members {
		switch {
		case m.awayUntil.IsZero():
		case m.awayUntil.After(now):
			again = earlier(again, m.awayUntil)
		default:
			delete(c.members, name)
			ended = append(ended, c.table.Crash(now, name)...)
		}
	}
	return ended, again
}

// among returns a check for the deliveries in a list.
func among(records []protocol.HeldRecord) func(lease.Record, uint64) bool {
	var claimed offsetmap.Rows[uint64]
	for _, h := range records {
		claimed.Set(h.ID, h.Offset, h.Attempt)
	}
	return func(r lease.Record, attempt uint64) bool {
		h := claimed.Get(uint64(r.Partition), int64(r.Offset))
		return h != nil && *h == attempt
	}
}

// GiveBack implements Registration.
func (m *member) GiveBack(g lease.Range, after time.Duration) {
	l := m.coordinator
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.members[m.Name] != m {
		return
	}
	now := time.Now()
	for i := range topic.Offset(g.Count) {
		l.table.GiveBack(now, m.Name, lease.Record{Partition: g.Partition, Offset: g.Offset + i}, g.Attempt, after)
	}
	l.signal()
}

// loop leases records until the coordinator ends.
func (c *coordinator) loop() {
	defer c.all.forget(c)
	watch := &partitionWatch{store: c.options.Store, signal: c.signal}
	ahead := &lookahead{downloads: map[topic.PartitionID]*tier.Pending{}}
	defer watch.cancel()
	defer ahead.cancel(c.options.Store)

	timer := time.NewTimer(time.Hour)
	defer timer.Stop()

	for {
		again, more := c.runOnce(watch, ahead)
		if !more {
			return
		}

		wait := time.Hour
		if !again.IsZero() {
			wait = max(time.Until(again), time.Millisecond)
		}

		timer.Reset(wait)
		select {
		case <-c.wake:
		case <-timer.C:
		}
	}
}

// runOnce ends expired deliveries, leases records to members, and returns when to run again without a signal.
func (c *coordinator) runOnce(watch *partitionWatch, ahead *lookahead) (again time.Time, more bool) {
	c.mu.Lock()
	now := time.Now()
	idleUntil := c.idleLocked(now)
	if c.closed == nil && now.Before(idleUntil) {
		c.mu.Unlock()
		return idleUntil, true
	}
	woken := watch.take()
	refresh := c.refresh.Swap(false)
	view := c.options.Replica.View() // the table may know of settlements that an older view lacks
	g, fail := c.group(view)
	if fail == nil && !idleUntil.IsZero() {
		fail = errNotCoordinator
	} else if fail == nil && watch.generation != view.Generation() {
		fail = c.followTopicsLocked(view, g, watch)
	}
	if fail != nil || c.closed != nil {
		c.closeLocked(fail)
		c.share(-c.charged)
		c.mu.Unlock()
		return time.Time{}, false
	}
	c.configureLocked(g)
	c.chargeLocked(len(watch.waiters))
	watch.renew(view, woken)
	if refresh {
		woken = watch.waiters
	}
	for _, w := range woken {
		c.table.Wake(w.Partition)
	}
	lost, again := c.removeLostLocked(now)
	expired := c.table.Expire(now)
	for _, e := range expired {
		if m := c.members[e.Member]; m != nil {
			m.stalled = true
		}
	}
	c.recallLocked(now)
	if slices.ContainsFunc(slices.Concat(lost, expired), func(e lease.Ended) bool { return e.Suspect }) {
		c.recallAllLocked(now)
	}
	var blind lease.Record
	var look bool
	switch {
	case now.Before(c.leasesFrom):
		again = earlier(again, c.leasesFrom)
	case g.Paused:
		c.reportIdleLocked()
	default:
		c.table.Sweep(now, c.source(view))
		unblocked := c.table.Unblocked()
		c.leaseLocked(now, view)
		blind, look = c.unmarkedLocked(now, view, ahead)

		if c.table.Unblocked() != unblocked {
			c.signal()
		} else if !look && !ahead.expects() {
			c.reportIdleLocked()
		}
		again = earlier(again, c.table.NextSweep())
	}
	again = earlier(earlier(again, c.recallAt), earlier(c.table.NextExpiry(), c.table.Due(now)))
	again = earlier(again, c.idleLocked(now))
	c.chargeLocked(len(watch.waiters))
	c.mu.Unlock()
	c.endDeliveries(lost, causeLost)
	c.endDeliveries(expired, causeLate)
	if look {
		again = earlier(again, c.lookAhead(ahead, g, blind))
	}
	return earlier(again, c.settleSkipped()), true
}

// reportIdleLocked tells each member without leases, once, that there are no records for it.
func (c *coordinator) reportIdleLocked() {
	for _, m := range c.members {
		if !m.idleSent && !c.holdsLocked(m) {
			m.idleSent = true
			m.Receiver.Leased(nil, 0)
		}
	}
}

func (c *coordinator) holdsLocked(m *member) bool {
	held, _ := c.table.Held(m.Name)
	return held > 0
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

// Partitions lists the partitions that a group consumes.
func Partitions(view *state.View, g *state.Group) (ids []topic.PartitionID) {
	view.TopicsOf(&g.Spec, func(t *state.Topic) bool {
		ids = append(ids, t.Partitions...)
		return true
	})
	return ids
}

// source reads the state as it is now.
func (c *coordinator) source(view *state.View) lease.Source {
	return func(id topic.PartitionID) (*state.Cursor, topic.Offset, bool) {
		cursor, ok := view.Cursor(c.id, id)
		if !ok {
			return nil, 0, false
		}
		return cursor, view.Stable(id), true
	}
}

// allowedPartitions returns a check for the partitions that an identity may read. It is nil if the identity may not
// consume the group.
func (c *coordinator) allowedPartitions(p identity.Principal, view *state.View) func(topic.PartitionID) bool {
	subject := c.options.Authority.Policy().For(string(p))
	if !subject.DecideGroup(c.name).Allow {
		return nil
	}
	return func(id topic.PartitionID) bool {
		part, ok := view.Partition(id)
		return ok && subject.Decide(policy.Consume, part.Topic).Allow
	}
}
