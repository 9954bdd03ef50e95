package session

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group"
	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/offsetmap"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// consumer is a member of a consumer group, on the node to which its client is connected. The group's coordinator,
// which runs on the leader, leases ranges of offsets to it. The consumer reads those records from its own node, sends
// them to the client, and passes the client's settlements (such as acks and nacks) back. It registers again whenever
// the coordinator moves. Its loop is one goroutine.
type consumer struct {
	stream
	group       topic.Name
	groupID     topic.GroupID
	name        lease.Member
	window      int // how many records the member may hold at once
	epoch       uint64
	buffers     bool          // the client buffers records, and answers recalls
	resets      uint64        // the group's reset count when this member joined
	settleSlots chan struct{} // one per SETTLE without an answer

	emit func(*protocol.Run) // Receives the records to send. They are valid until the read buffer is released.

	// Owned by loop.
	reader        Reader
	runs          []protocol.Run      // the records that push has collected for the next frame
	full          bool                // emit accepts no more records
	registerAfter time.Time           // earliest time of the next registration
	attachedUnder uint64              // the version of the policy under which attach has succeeded
	attachedSpec  *protocol.GroupSpec // the settings of the group at that time
	damage        damage
	recheck       *time.Timer // see awaitsBudget
	oversized     int         // the size of the oldest lease's next record, if the identity had no room for it

	sending sync.Mutex // keeps the client's settlements in order

	mu         sync.Mutex
	membership *membership               // Guarded by mu. It is nil while the consumer is not registered.
	leases     []pendingLease            // Guarded by mu. Leased, but not sent yet; at most window records.
	held       offsetmap.Map[heldRecord] // Guarded by mu. Sent to the client, but not settled yet.
	heldBytes  int                       // Guarded by mu. The memory of held, as charged to Account.streams.
	pending    []*pendingSettlement      // Guarded by mu. Settlements that the coordinator has not answered.

	leaving       bool                  // Guarded by mu. The client has unsubscribed.
	heldByProgram []protocol.HeldRecord // Guarded by mu. The records that its program had received by then.

	settleAfter     time.Time       // Guarded by mu. Earliest time to send settlements again.
	ended           *apierror.Error // Guarded by mu. Why the membership ended.
	closed          bool            // Guarded by mu. The loop has ended.
	registeredUntil time.Time       // Guarded by mu. When its last registration ended, or when it was opened.
	recalls         int             // Guarded by mu. The number of recalls that the client has not answered.
	keepAfter       time.Time       // Guarded by mu. Earliest time for keepLeases to look at held again.
}

// pendingLease is a range of leased records that were not sent. They are readable once this node has applied index.
type pendingLease struct {
	lease.Range
	index uint64
	since time.Time
}

// Consume makes the client a member of a group. It works on any node. On success it sends the answer itself, so that
// the answer precedes the first records, and returns nil.
func (c *Caller) Consume(id uint64, m *protocol.Consume) (protocol.Message, *apierror.Error) {
	name := topic.Name(m.Group)
	if m.Window == 0 || m.Window > group.WindowMax {
		return nil, apierror.Invalid("the window is %d records; it must be from 1 to %d", m.Window, group.WindowMax)
	}

	g, fail := findGroup(c, name)
	if fail != nil {
		return nil, fail
	}

	// A client that reconnects lists the records that it still holds. A reset of the group has ended those leases.
	if len(m.Held) > 0 && m.Resets != g.Resets {
		return nil, errHeldBeforeReset
	}

	member := newConsumer(name, m.Window)
	member.groupID = g.ID
	member.resets = g.Resets
	member.name = group.NameOf(c.Peer.Principal, m.Member)
	member.emit = member.push
	member.epoch = m.Epoch
	member.buffers = m.Buffers
	member.registeredUntil = time.Now()

	// attach may write to the raft log: it makes queue topics keep their records until this group has settled them.
	if fail := member.attach(c); fail != nil {
		return nil, fail
	}
	if fail := member.open(c, m.Sub, member); fail != nil {
		return nil, fail
	}

	// The stream is registered by now, so other goroutines can reach the member.
	member.mu.Lock()
	member.setHeldLocked(m.Held, g.Spec.AckWait)
	member.mu.Unlock()

	c.Output.Push(&protocol.OK{Applied: c.Node.Replica.View().Applied()}, id)
	member.start(member.loop)
	return nil, nil
}

func newConsumer(name topic.Name, window uint32) *consumer {
	return &consumer{group: name, window: int(window), settleSlots: make(chan struct{}, settlesMax)}
}

// findGroup returns a native group. It catches up with the leader before it reports the group as missing.
func findGroup(c *Caller, name topic.Name) (*groupstate.Group, *apierror.Error) {
	g, ok := c.Node.Replica.View().Group(name)
	if !ok { // The group may have been created through another node a moment ago.
		if fail := c.After(protocol.AfterLinearizable); fail != nil {
			return nil, fail
		}
		if g, ok = c.Node.Replica.View().Group(name); !ok {
			return nil, group.NotNative(c.Node.Replica.View(), name)
		}
	}
	return g, nil
}

var errHeldBeforeReset = apierror.Rejected(protocol.CodeConflict,
	"the group was reset after these records were delivered; discard them, and register again")

// Unsubscribe implements Stream.
func (c *consumer) Unsubscribe(m *protocol.Unsubscribe) {
	c.clientLeaves(m)
	c.stream.Unsubscribe(m)
}

// loop sends leased records until the membership or its connection ends.
func (c *consumer) loop() {
	fail := c.repeat(c.runOnce)
	c.close(c.mayReturn(fail))

	// A conflict means that the member has come back over another connection, so the client needs no event.
	if fail != nil && fail.Code() != protocol.CodeConflict {
		c.report(fail)
	}
}

// mayReturn reports whether the member could reconnect and keep its records. It cannot if it is revoked or has lost its
// right. fail is why the member has ended, or nil if it has left or lost its connection.
func (c *consumer) mayReturn(fail *apierror.Error) bool {
	refused, _ := errors.AsType[*identity.RefusedError](c.caller.Node.Identity.Recheck(&c.caller.Peer))
	return (refused == nil || refused.Reason != identity.ReasonRevoked) &&
		(fail == nil || fail.Code() != protocol.CodeDenied)
}

// runOnce registers the consumer if necessary, and sends leased records while the outbox has space. It runs after every
// signal. An error ends the membership.
func (c *consumer) runOnce() *apierror.Error {
	if fail := c.register(); fail != nil {
		return fail
	}

	// A new policy or new topics may add queues that must keep records for the group. Otherwise attach does nothing.
	if fail := c.attach(c.caller); fail != nil {
		return fail
	}

	c.sendSettlements()
	c.giveBackThrottled()

	for {
		// A recall must reach the client even if there is no room for records.
		c.sendRecall()
		if c.full || !c.caller.needsNoWait(c.caller.commandWait()) || c.awaitsBudget() || !c.mayDeliver() {
			return nil
		}
		c.oversized = 0

		// Make the reader before the check, so that its InForce also notices a change of the right to the group.
		c.reader = c.caller.NewReader(policy.Consume)
		if fail := c.caller.Require(Consuming, c.group); fail != nil {
			return fail
		}

		leased, registration, fail := c.next()
		if fail != nil {
			return fail
		}
		if registration == nil {
			return c.damageIfExhausted()
		}

		// The lease comes from the leader, so this node may not have the records yet.
		if err := c.caller.Node.Replica.WaitApplied(c.ctx, leased.index); err != nil {
			registration.GiveBack(leased.Range, 0)
			return nil
		}

		buf := c.share.AcquireBuffer(c.ctx)
		if buf == nil {
			c.putBack(leased, registration)
			return nil
		}

		fail = c.deliver(&leased.Range, registration, buf)
		c.flush() // The runs point into buf, so they must be sent before it is released.
		buf.Release()
		if fail != nil {
			return fail
		}

		// One read may not cover the whole lease. The rest goes back to the front of the queue, unless it is in the bucket
		// and does not arrive soon: then awaitDownload returns it to the coordinator.
		c.awaitDownload(&leased, registration)
		c.putBack(leased, registration)
	}
}

// awaitDownload waits briefly if the records of a lease are on their way from the bucket. If they do not come, it gives
// the lease back, which does not count as a delivery.
func (c *consumer) awaitDownload(leased *pendingLease, registration group.Registration) {
	p := c.reader.Pending
	if p == nil || leased.Count == 0 {
		return
	}

	// Wait for a small part of the lease only, so that the client has time left to handle the records.
	ctx, cancel := context.WithDeadline(c.ctx, leased.since.Add(min(refusedDelay, c.ackWait()/4)))
	defer cancel()
	if p.Cause != nil || !p.Wait(ctx) {
		registration.GiveBack(leased.Range, refusedDelay)
		leased.Count = 0
	}
}

// awaitsBudget reports whether the identity has no room for the member's next delivery. That wait has no known end, so
// a timer then lets giveBackThrottled run before the leases expire.
func (c *consumer) awaitsBudget() bool {
	if c.share.hasRoomFor(c.oversized) {
		return false
	}

	if c.recheck == nil {
		c.recheck = time.AfterFunc(c.ackWait()/4, c.Signal)
	} else {
		c.recheck.Reset(c.ackWait() / 4)
	}
	return true
}

// giveBackThrottled gives the unsent leases back once the oldest has waited for a quota or the identity's budget for a
// quarter of its time. If they expired here, they would count as failed deliveries. The coordinator leases them again.
// A member with a buffer gets a recall instead.
func (c *consumer) giveBackThrottled() {
	hasQuota := c.caller.rates().read.Bytes > 0 || c.caller.commandWait() > 0
	if c.buffers || !hasQuota && c.share.hasRoomFor(c.oversized) {
		return
	}

	var old []pendingLease
	var from group.Registration

	c.mu.Lock()
	if len(c.leases) > 0 && c.membership.registration != nil && time.Since(c.leases[0].since) > c.ackWait()/4 {
		old = c.leases
		from = c.membership.registration
		c.leases = nil
		c.oversized = 0
	}
	c.mu.Unlock()

	// The coordinator calls the consumer with its own lock held, so it must not be called under mu.
	for _, leased := range old {
		from.GiveBack(leased.Range, 0)
	}
}

// next takes the oldest lease and its registration. It returns a nil registration if there is none.
func (c *consumer) next() (leased pendingLease, from group.Registration, fail *apierror.Error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended != nil || len(c.leases) == 0 || c.membership.registration == nil {
		return leased, nil, c.ended
	}
	leased = c.leases[0]
	c.leases = c.leases[1:]
	if len(c.leases) == 0 {
		c.leases = nil
	}
	return leased, c.membership.registration, nil
}

// putBack returns the unsent rest of a lease to the front of the queue. If the registration has ended meanwhile, the
// rest is dropped, and the coordinator leases it again.
func (c *consumer) putBack(leased pendingLease, from group.Registration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if leased.Count > 0 && c.membership != nil && c.membership.registration == from {
		c.leases = slices.Insert(c.leases, 0, leased)
	}
}

// ackWait is how long the client may hold a record, according to this node's state.
func (c *consumer) ackWait() time.Duration {
	g, ok := c.caller.Node.Replica.View().Group(c.group)
	if !ok {
		return 0
	}
	return g.Spec.AckWait
}

// deliver sends the first records of a lease, as many as one read returns, and removes them from the lease. Records
// that this member cannot get go back to the coordinator, which does not count that as a delivery.
func (c *consumer) deliver(leased *lease.Range, registration group.Registration, buf *ReadBuffer) *apierror.Error {
	// giveBack returns the first count records of the lease. They are leased again after a delay.
	giveBack := func(count uint32, after time.Duration) {
		first := *leased
		first.Count = min(count, leased.Count)
		leased.Offset += topic.Offset(first.Count)
		leased.Count -= first.Count
		registration.GiveBack(first, after)
	}

	part, ok := c.caller.Node.Replica.View().Partition(leased.Partition)
	if !ok || !c.reader.May(part.Topic) {
		giveBack(leased.Count, group.RetryDelay)
		return nil
	}

	maxBytes := c.share.DeliveryBytes()
	readBytes := maxBytes
	if leased.Count == 1 { // A larger read would copy, or even download, batches that are not leased.
		readBytes = group.OneBatch
	}

	stored, _, fail := c.reader.Read(leased.Partition, leased.Offset, readBytes, &buf.Bytes)
	switch {
	case !c.reader.InForce(): // The policy has changed during the read.
		giveBack(leased.Count, 0)
		return nil
	case fail == apierror.ErrPending: // The records are in the bucket; see awaitDownload.
		return nil
	case fail == ErrTrimmed, fail == errGone, fail == nil && len(stored) == 0 && len(c.reader.Hidden) == 0:
		// The store lacks records that the coordinator's state still had. The two will agree in a moment.
		giveBack(leased.Count, group.RetryDelay)
		return nil
	}

	// The read has limited only the stored bytes. Compressed batches grow, so limit the unpacked bytes too.
	var b batch.Batch
	hidden := c.reader.Hidden
	for unpacked := 0; len(stored)+len(hidden) > 0 && leased.Count > 0 && unpacked < maxBytes; {
		// Another member may have the permission to read a dead letter that is hidden from this one.
		if len(hidden) > 0 && hidden[0].From <= leased.Offset {
			giveBack(uint32(hidden[0].End-leased.Offset), refusedDelay)
			hidden = hidden[1:]
			continue
		}

		if stored, fail = c.reader.Parse(stored, &b); fail != nil {
			break
		}

		count, bytes := c.piece(&b, leased)
		if !buf.Admit(bytes) { // The rest of the lease waits until the identity has room for it.
			c.oversized = bytes
			break
		}
		blob := b.Records
		if fail = c.reader.Unpack(&b); fail != nil {
			break
		}
		unpacked += len(b.Records)
		fail = c.reader.Corrupt(c.send(&part, &b, blob, leased, count)) // Corrupt returns nil for a nil error.
		if fail != nil {
			break
		}
		c.damage.onlySince = time.Time{}
		if leased.Offset < b.End() { // Only a piece of the batch was sent.
			break
		}
	}

	if fail != nil && fail.Code() == protocol.CodeCorrupt {
		// All leased records of a batch that cannot be unpacked go back at once, so that it is not tried for each of them.
		giveBack(uint32(max(b.End()-leased.Offset, 1)), refusedDelay)
		return c.meetDamage(fail, leased.Count > 0 || c.busy())
	}
	return fail
}

// piece returns how many leased records of a batch fit the share, at least one, and their unpacked size. It assumes
// that all records have the same size.
func (c *consumer) piece(b *batch.Batch, leased *lease.Range) (count, bytes int) {
	size := batch.UnpackedLen(b.Records)
	recordBytes := max(size/max(int(b.Len()), 1), 1)
	count = max(c.share.pieceBytes(size)/recordBytes, 1)
	return count, min(count, int(leased.Count), int(b.Len())) * recordBytes
}

// refusedDelay is how long the coordinator waits before it leases a record again that this member could not get.
const refusedDelay = time.Second

// busy reports whether the member has leases, sent or not.
func (c *consumer) busy() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.leases) > 0 || c.held.Len() > 0
}

// send sends up to count leased records of one batch and removes them from the lease. The broker itself acknowledges
// records that have expired, that compaction has removed, or that the group's filters leave out, so that the group does
// not wait for them. Each such record ends a run, because a run has consecutive offsets. b is unpacked, and blob
// has its records as they are stored.
func (c *consumer) send(part *topicstate.Partition, b *batch.Batch, blob []byte, leased *lease.Range, count int) error {
	var skipped []protocol.Settlement
	run := newRun(part, b)
	run.Attempt = leased.Attempt
	flush := func() {
		// Only a run of every record may be the stored blob. A member must not see the records that it was not leased.
		if run.Count == b.Count && c.caller.ReadsZstdRuns {
			run.Records = c.caller.Node.nativeBlob(blob, b.Records)
		}
		if run.Count > 0 {
			c.emit(&run)
			run.Count = 0
		}
	}

	records := batch.Records(b.Records)
	var r batch.Record
	begin := 0 // Where the run starts in b.Records. The run points there, so only the outbox copies it.
	groupCursor, _ := c.caller.Node.Replica.View().Cursor(c.groupID, part.ID)
	removed := b.Removed.From(b.BaseOffset)
	filters, skipsAll := c.filtersOf(part, b)

	for at := b.BaseOffset; at < b.End() && leased.Count > 0 && count > 0; at++ {
		// Records have no index, so those before the lease are decoded and skipped. Removed offsets have no record. They are
		// jumped over before the lease, but visited within it, because they must be settled.
		at = min(removed.NextOut(at), leased.Offset)
		from := len(b.Records) - len(records.Rest())
		gone := removed.Has(at)
		if !gone && !records.Next(&r) {
			break
		}
		if at < leased.Offset {
			continue
		}

		leased.Offset++
		leased.Count--

		// The time to live limits only the wait for the first start. A job must not vanish half done.
		expired := !gone && c.reader.Expired(b, &r) && !(groupCursor != nil && groupCursor.Redelivered(at))
		if gone || expired || skipsAll || !group.Matches(filters, r.Headers) {
			flush()
			skipped = append(skipped, protocol.Settlement{Op: protocol.SettleAck, ID: uint64(part.ID),
				Offset: int64(at), Count: 1, Attempt: leased.Attempt, Reason: skipReason(b, gone, expired)})
			continue
		}

		// The records of a run share one count of postponements. If the lease has expired, the state may be ahead of it.
		if groupCursor != nil && leased.Attempt > 1 {
			postponed := min(groupCursor.Attempt(at).Postponed, leased.Attempt-1)
			if postponed != run.Postponed {
				flush()
				run.Postponed = postponed
			}
		}

		if run.Count == 0 {
			run.Offset, begin = int64(at), from
		}

		count--
		run.Count++
		run.Records = b.Records[begin : len(b.Records)-len(records.Rest())]
	}

	flush()
	for items := range slices.Chunk(skipped, protocol.SettlementsMax) {
		c.settle(items, func(*protocol.Settled, *apierror.Error) {})
	}
	return records.Err()
}

// filtersOf returns the filters that this node must apply to a batch. The leader has applied them already, except to
// dead letters that no member could read at the time. skipsAll is the result of group.SkipsDeadLetter.
func (c *consumer) filtersOf(part *topicstate.Partition, b *batch.Batch) (_ []protocol.HeaderFilter, skipsAll bool) {
	if b.Origin == nil {
		return nil, false
	}

	g, ok := c.caller.Node.Replica.View().Group(c.group)
	if !ok || g.ID != c.groupID {
		return nil, false
	}
	return g.Spec.Filters, group.SkipsDeadLetter(&g.Spec, part.Topic, b)
}

// skipReason tells the coordinator how to count a record that was not sent. gone says that the record was removed from
// its batch. If it is neither gone nor expired, a filter has left it out.
func skipReason(b *batch.Batch, gone, expired bool) string {
	switch {
	case expired:
		return group.ReasonExpired
	case !gone:
		return group.ReasonFiltered
	case b.Flags&batch.Void != 0: // The offset never had a committed record.
		return ""
	}
	return group.ReasonRemoved
}

// dropSkipReason keeps a client from having its acknowledgement counted as a skipped record.
func dropSkipReason(s *protocol.Settlement) {
	if s.Op == protocol.SettleAck {
		s.Reason = ""
	}
}

// leasedRuns is how many runs share a frame.
const leasedRuns = 128

// push adds records to the next frame for the client.
func (c *consumer) push(m *protocol.Run) {
	c.hold(m)
	c.countDelivered(m)
	c.caller.chargeRedelivery(m)
	c.runs = append(c.runs, *m)
	if len(c.runs) == leasedRuns {
		c.flush()
	}
}

// flush sends the runs that push has collected.
func (c *consumer) flush() {
	if len(c.runs) > 0 {
		c.caller.Output.Push(&protocol.Leased{Sub: c.id, Resets: c.resets, AckWaitMs: uint64(c.ackWait().Milliseconds()),
			Runs: c.runs, CanPostpone: true}, 0)
		c.runs = nil
	}
}

func (c *consumer) countDelivered(m *protocol.Run) {
	c.reader.CountDelivered(int64(m.Count), int64(batch.UnpackedLen(m.Records)))
}

// Settle handles a member's settlements, and answers once they are in the log. It runs in the goroutine that reads
// requests, because order matters: only the first settlement of a delivery counts.
func (c *Caller) Settle(id uint64, settle *protocol.Settle) error {
	if fail := group.CheckSettlements(settle.Items); fail != nil {
		c.Answer(id, nil, fail)
		return nil
	}

	member, ok := c.Stream(settle.Sub).(*consumer)
	if !ok {
		c.Answer(id, nil, errNotMember)
		return nil
	}
	for i := range settle.Items {
		dropSkipReason(&settle.Items[i])
		c.chargeSettlement(&settle.Items[i], settle.Items[i].Count)
	}

	// Blocking here stops reading from the client, which bounds the memory of unanswered settlements.
	select {
	case member.settleSlots <- struct{}{}:
	case <-member.ctx.Done():
	}
	member.settle(settle.Items, func(answer *protocol.Settled, fail *apierror.Error) {
		c.Answer(id, answer, fail)
		select {
		case <-member.settleSlots:
		default: // The membership had ended, so this request took no slot.
		}
	})
	return nil
}

var errNotMember = apierror.Rejected(protocol.CodeNotLeader,
	"this connection is no longer a member of the group; register again, and repeat the settlement")
