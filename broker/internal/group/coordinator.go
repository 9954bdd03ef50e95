package group

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/offsetmap"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// coordinator assigns the records of one consumer group, on the leader. From its first member or lease on, a loop
// leases records and ends expired leases. The loop ends a coordinator that has been idle for some time.
type coordinator struct {
	options     *Options
	all         *Coordinators
	name        topic.Name
	id          topic.GroupID
	resets      uint64        // how often the group had been reset when this coordinator was created
	claimsUntil time.Time     // until then, members may bring records from an earlier leader
	term        uint64        // the term of this node as the leader
	wake        chan struct{} // wakes the loop; capacity 1
	refresh     atomic.Bool   // tells the loop to check all partitions, since any may have records to replay
	topics      groupTopics

	mu      sync.Mutex
	closed  *apierror.Error          // Guarded by mu. Why the coordinator has ended.
	table   *lease.Table             // Guarded by mu.
	members map[lease.Member]*member // Guarded by mu.
	lists   memberLists              // Guarded by mu. See addMemberLocked.
	skipped skippedRecords           // Guarded by mu.
	limit   lastLimit                // Guarded by mu.
	times   settleTimes              // Guarded by mu.
	indexes leaseIndexes             // Guarded by mu.
	ranks   tableRanks               // Guarded by mu.

	// Guarded by mu.
	ackWait  time.Duration
	turns    uint64                 // counts joins and assignments; see member.turn
	recallAt time.Time              // when to look for records that wait in buffers; zero means never
	takers   map[lease.Member]taker // the identities behind detached leases, as far as known here

	// Guarded by mu. The coordinator's memory is charged to one identity; see memory.go.
	payer     identity.Principal // the identity for which the loop was started
	share     Share              // the payer's memory account; nil until the loop is started
	startedAt time.Time          // when the loop was started
	charged   int                // the bytes that are charged to the payer
	spare     int                // the bytes that the table may still use for records
	overdrawn bool               // whether the payer uses more than its share
	idleUntil time.Time          // see idleDeadlineLocked
	idleSince time.Time          // when idleUntil was set

	deadLetters []*deadLetterRequest // Guarded by mu. deadLetterLoop works on the first, and runs while there is one.

	repeated []*repeatedSettlement // Guarded by mu.
}

var errNotCoordinator = apierror.Rejected(protocol.CodeNotLeader,
	"the coordinator of the group has moved to another node")

// ErrReset ends the registrations of a group that was reset.
var ErrReset = apierror.New(protocol.CodeNotLeader, "the group was reset; register again")

// group returns the current state of the group, or why it can have no coordinator here.
func (c *coordinator) group(view *state.View) (*groupstate.Group, *apierror.Error) {
	return Current(view, c.name, c.id, c.resets)
}

// Current returns a group, unless it was deleted or reset since it had this ID and number of resets.
func Current(view *state.View, name topic.Name, id topic.GroupID, resets uint64) (*groupstate.Group, *apierror.Error) {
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
		c.removeMemberLocked(m)
	}
	c.answerRepeatsLocked(ErrNoAnswer)
	c.signal()
}

// join registers a member with the records that it already holds, and starts the loop if necessary. A member of the
// same name has reconnected and is replaced, unless its epoch is higher than that of m.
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

	// A client raises its epoch when it reconnects. A delayed registration from an old connection must not replace the
	// newer one.
	if old := c.members[m.Name]; old != nil && old.Epoch > m.Epoch {
		return errReplaced
	} else if old != nil {
		old.Receiver.Ended(errReplaced)
	}

	m.coordinator = c
	c.addMemberLocked(m)
	c.configureLocked(g)
	c.startLocked(m.Principal)

	// A member learns of damage only by meeting it. It would take the group for empty while the record is delayed.
	now := time.Now()
	c.table.HurryGivenBack(now)

	// Restore the leases that the member claims, as far as the memory allows. The list comes from the client, so each
	// claim must be permitted and plausible. A record whose claim is ignored is simply delivered again.
	_, room := c.share(0) // Charging nothing only asks how much memory is left.
	before := c.table.RecordBytes()
	for _, claim := range records {
		if c.table.RecordBytes()-before > max(room, 0) {
			break
		}

		id := topic.PartitionID(claim.ID)
		at := topic.Offset(claim.Offset)
		p, _ := view.Partition(id)
		if !g.Spec.Matches(p.Topic) || !subject.Decide(policy.Consume, p.Topic).Allow || at >= view.Stable(id) {
			continue
		}

		// Plausible means that this coordinator has leased the record to the member, or that an earlier leader may have.
		r := lease.Record{Partition: id, Offset: at}
		if !c.table.WasLeased(m.Name, r, claim.Attempt) && !c.mayInherit(now, g, r, claim.Attempt) {
			continue
		}

		// Only the delivery after the last counted one can be in progress. Any other is over or never happened.
		if cursor, ok := view.Cursor(c.id, id); ok && !cursor.Settled(at) && claim.Attempt == cursor.Attempt(at).Count+1 {
			c.table.Register(now, m.Name, r, claim.Attempt, !m.Buffers)
		}
	}

	// The memory is charged at once, because more members may join before the loop runs.
	claimed := c.table.RecordBytes() - before
	c.charged += claimed
	c.share(claimed)

	// A member that has reconnected may have leases for records that never reached it. Those are freed.
	c.table.Reconcile(m.Name, among(records), false, now.Add(c.ackWait))

	if m.Buffers {
		m.recallLocked(now) // The answer carries the member's demand, and measures the round trip.
	} else {
		m.demand = m.Window
	}
	return nil
}

func (c *coordinator) configureLocked(g *groupstate.Group) {
	c.ackWait = g.Spec.AckWait
	c.table.Configure(settingsOf(g))
	c.table.MaxDeliver = g.Spec.MaxDeliver
}

// startLocked wakes the loop. If the loop is not running yet, it starts it and makes payer pay for its memory.
func (c *coordinator) startLocked(payer identity.Principal) {
	c.idleUntil = time.Time{}
	if c.share == nil {
		c.payer, c.share = payer, c.options.Share(payer)
		c.startedAt = time.Now()
		c.all.work.Go(c.loop)
	}
	c.signal()
}

var errReplaced = apierror.New(protocol.CodeConflict, "the member has reconnected over another connection")

// Leave implements Registration. A member that has reconnected stays.
func (m *member) Leave(delivered []protocol.HeldRecord) {
	coord := m.coordinator
	coord.mu.Lock()
	if coord.members[m.Name] != m {
		coord.mu.Unlock()
		return
	}

	coord.removeMemberLocked(m)
	coord.table.Reconcile(m.Name, among(delivered), true, time.Time{})
	ended := coord.table.Leave(time.Now(), m.Name)
	coord.mu.Unlock()

	coord.endDeliveries(ended, causeLeft)
	coord.signal()
}

// Suspend implements Registration.
func (m *member) Suspend(sent []protocol.HeldRecord) { m.suspend(among(sent)) }

// suspend stops leasing records to a member, and keeps its leases for protocol.RejoinTime. Records for which sent is
// false cannot have reached the member, and are freed at once.
func (m *member) suspend(sent func(lease.Record, uint64) bool) {
	coord := m.coordinator
	coord.mu.Lock()
	defer coord.mu.Unlock()

	if coord.members[m.Name] != m || !m.suspendedUntil.IsZero() {
		return
	}

	m.Window = 0
	m.node = ""
	m.suspendedUntil = time.Now().Add(protocol.RejoinTime)
	coord.lists.suspended.pushBack(m)
	coord.table.Reconcile(m.Name, sent, false, m.suspendedUntil)
	if _, active := coord.table.Held(m.Name); active == 0 {
		coord.removeMemberLocked(m)
	}
	coord.signal()
}

// removeLostLocked removes the suspended members that have not come back in time. It returns their deliveries, and when
// the time of the next suspended member runs out.
func (c *coordinator) removeLostLocked(now time.Time) (ended []lease.Ended, nextRun time.Time) {
	// All members get the same time to come back, so the list is in the order of their deadlines.
	for m := range c.lists.suspended.all() {
		if m.suspendedUntil.After(now) {
			return ended, m.suspendedUntil
		}

		c.removeMemberLocked(m)
		ended = append(ended, c.table.Crash(now, m.Name)...)
	}
	return ended, time.Time{}
}

// among returns a function that reports whether a delivery (a record and its attempt) is in the list.
func among(records []protocol.HeldRecord) func(lease.Record, uint64) bool {
	var claimed offsetmap.Map[uint64]
	for _, h := range records {
		claimed.Set(h.ID, h.Offset, h.Attempt)
	}
	return func(r lease.Record, attempt uint64) bool {
		h := claimed.Get(uint64(r.Partition), int64(r.Offset))
		return h != nil && *h == attempt
	}
}

// GiveBack implements Registration.
func (m *member) GiveBack(leased lease.Range, after time.Duration) {
	coord := m.coordinator
	coord.mu.Lock()
	defer coord.mu.Unlock()

	if coord.members[m.Name] != m {
		return
	}

	now := time.Now()
	for i := range topic.Offset(leased.Count) {
		r := lease.Record{Partition: leased.Partition, Offset: leased.Offset + i}
		coord.table.GiveBack(now, m.Name, r, leased.Attempt, after)
	}

	// If the records are damaged, the member ends with that error as soon as it hears that there are no others.
	if after > 0 {
		m.isUninformed = true
		coord.reopenLocked(m.Name)
	}
	coord.signal()
}

// loop leases records until the coordinator ends.
func (c *coordinator) loop() {
	defer c.all.forget(c)
	watch := &partitionWatch{store: c.options.Store, signal: c.signal}
	ahead := newLookahead()
	defer watch.cancel()
	defer ahead.cancel(c.options.Store)

	c.mu.Lock()
	c.table.ScanWaits = func(id topic.PartitionID) bool { return c.scanWaitsLocked(ahead, id) }
	c.mu.Unlock()

	timer := time.NewTimer(time.Hour)
	defer timer.Stop()

	for {
		nextRun, more := c.runOnce(watch, ahead)
		if !more {
			return
		}

		// Without a deadline only a signal matters. The minimum keeps a deadline in the past from spinning the loop.
		wait := time.Hour
		if !nextRun.IsZero() {
			wait = max(time.Until(nextRun), time.Millisecond)
		}

		timer.Reset(wait)
		select {
		case <-c.wake:
		case <-timer.C:
		}
	}
}

// runOnce is one round of the loop. It catches up with the replicated state, ends the deliveries that have expired or
// lost their member, and leases records. It returns when to run again if no signal comes (zero for never), and whether
// the coordinator is still open.
func (c *coordinator) runOnce(watch *partitionWatch, ahead *lookahead) (nextRun time.Time, more bool) {
	c.mu.Lock()
	now := time.Now()

	// An idle coordinator has nothing to do until a member joins or its time is up.
	idleUntil := c.idleDeadlineLocked(now)
	if c.closed == nil && now.Before(idleUntil) {
		c.mu.Unlock()
		return idleUntil, true
	}

	// The view is read after the wake-ups, so that it has the records that they announce. It is read under the lock,
	// because the table may know of settlements that an older view lacks.
	woken := watch.take()
	refresh := c.refresh.Swap(false)
	view := c.options.Replica.View()

	g, fail := c.group(view)
	if c.options.Replica.Leadership().Get().Term != c.term {
		// The view may have records of the next leader, which leases them without waiting for claims.
		fail = errNotCoordinator
	} else if fail == nil && !idleUntil.IsZero() {
		// The idle time is up. A member that joins just now gets this error, and registers with a new coordinator.
		fail = errNotCoordinator
	} else if fail == nil {
		fail = c.followTopicsLocked(view, g, watch)
	}
	if fail != nil || c.closed != nil {
		c.closeLocked(fail)
		c.share(-c.charged) // Give the coordinator's memory back.
		c.mu.Unlock()
		return time.Time{}, false
	}

	c.configureLocked(g)
	c.followRanksLocked(view, &g.Spec)
	c.chargeLocked(len(watch.waiters))

	// Tell the table which partitions to look at. A replay appends no record and so wakes no waiter; after a refresh all
	// partitions are checked.
	watch.renew(view, woken)
	if refresh {
		woken = watch.waiters
	}
	for _, w := range woken {
		c.table.Wake(w.Partition)
	}
	ahead.forgetEndedDownloads()

	// End deliveries before leasing, so that the table knows which members are stalled.
	interrupted := c.table.TakeInterrupted()
	lost, nextRun := c.removeLostLocked(now)
	expired := c.table.Expire(now)
	for _, e := range expired {
		if m := c.members[e.Member]; m != nil {
			m.stalled = true
		}
	}

	c.recallOverdueLocked(now)

	// A suspect is a record that may have crashed its member. Other members may have died together with that one, so they
	// must show that they are alive by answering a recall.
	if len(lost) > 0 || slices.ContainsFunc(expired, func(e lease.Ended) bool { return e.Suspect }) {
		c.recallAllLocked(now)
	}

	nextRun = earlier(nextRun, c.awaitClaimsLocked(now, view))

	var unscanned lease.Record
	var needsScan bool
	switch {
	case c.table.Withholds() && !mayOvertake(&g.Spec):
		// The whole group waits for the claims.
	case g.Paused:
		c.reportIdleLocked()
	default:
		c.table.Sweep(now, c.source(view))
		unblocked := c.table.Unblocked()
		c.leaseLocked(now, view)
		unscanned, needsScan = c.nextUnscannedLocked(now, view, ahead)

		// Records that became ready after the members had their turn need another round. Members hear that there are no
		// records only if no scan or download may still find some, and none are withheld.
		if c.table.Unblocked() != unblocked {
			c.signal()
		} else if !needsScan && !ahead.expectsDownload() && !c.table.Withholds() {
			c.reportIdleLocked()
		}

		// A long queue of a busy key is normal. It is a problem when a failed record keeps all members idle.
		if c.table.HasFullQueues() && c.table.InFlight() == 0 {
			c.noteSlowdownLocked(now, errQueuedRecords)
		}
		if c.table.StoppedAtGivenBack(now) {
			c.noteSlowdownLocked(now, errGivenBackRecords)
		}

		nextRun = earlier(nextRun, c.table.NextSweep())
	}

	nextRun = earlier(earlier(nextRun, c.recallAt), earlier(c.table.NextExpiry(), c.table.Due(now)))
	nextRun = earlier(nextRun, c.idleDeadlineLocked(now))
	c.chargeLocked(len(watch.waiters)) // again, for the new leases
	c.mu.Unlock()

	// The rest proposes commands and reads records. Both can wait, and both take the lock themselves. settleSkipped
	// acknowledges the records that no member will get, such as filtered and expired ones.
	c.endDeliveries(interrupted, causeLeft)
	c.endDeliveries(lost, causeLost)
	c.endDeliveries(expired, causeLate)
	if needsScan {
		nextRun = earlier(nextRun, c.lookAhead(ahead, g, unscanned))
	}
	return earlier(nextRun, c.settleSkipped()), true
}

// reportIdleLocked tells each member that wants records and has none, once, that there are none for it.
func (c *coordinator) reportIdleLocked() {
	for m := range c.lists.uninformed.all() {
		c.lists.uninformed.remove(m)
		if m.demand > 0 && !c.holdsLocked(m) {
			m.isUninformed = false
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

func settingsOf(g *groupstate.Group) (ackWait time.Duration, maxInFlight int) {
	return g.Spec.AckWait, int(min(g.Spec.MaxInFlight, 1<<30))
}

// Partitions lists the partitions that a group consumes.
func Partitions(view *state.View, g *groupstate.Group) (ids []topic.PartitionID) {
	view.TopicsOf(&g.Spec, func(t *topicstate.Topic) bool {
		ids = append(ids, t.Partitions...)
		return true
	})
	return ids
}

// source lets the table read the group's cursors from a view. For the table, a partition ends before its first open
// transaction.
func (c *coordinator) source(view *state.View) lease.Source {
	return func(id topic.PartitionID) (*groupstate.Cursor, topic.Offset, bool) {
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
