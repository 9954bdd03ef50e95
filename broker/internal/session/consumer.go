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
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/offsetmap"
	"github.com/waxwing-mq/waxwing/internal/policy"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// consumer is a member of a consumer group on its connection. It reads the records that it was leased and sends them.
// It registers with the coordinator of its group, wherever that is, and registers again when the coordinator moves.
// Its loop is one goroutine.
type consumer struct {
	stream
	group       topic.Name
	groupID     state.GroupID
	name        lease.Member
	window      int
	epoch       uint64
	buffers     bool
	resets      uint64        // the group's reset count when this member joined
	settleSlots chan struct{} // one per SETTLE without an answer

	emit func(*protocol.Run) // gets the records, which are valid until the buffer is released

	// Owned by loop.
	reader        Reader
	runs          []protocol.Run   // that push has collected for the next frame
	full          bool             // emit accepts no more records
	registerAfter time.Time        // earliest time of the next registration
	attachedUnder uint64           // the version of the policy under which attach has succeeded
	attachedSpec  *state.GroupSpec // the settings of the group at that time

	sending sync.Mutex // keeps the client's settlements in order

	mu         sync.Mutex
	membership *membership                // Guarded by mu. nil = not registered.
	leases     []pendingLease             // Guarded by mu. Not sent; no more records than the window.
	held       offsetmap.Rows[heldRecord] // Guarded by mu.
	heldBytes  int                        // Guarded by mu. Of held, as counted in Account.streams.
	pending    []*pendingSettlement       // Guarded by mu. Without an answer.
	// Guarded by mu. The client is leaving, and has listed the records that its program got:
	leaving         bool
	heldByProgram   []protocol.HeldRecord
	settleAfter     time.Time       // Guarded by mu. Earliest time to send settlements again.
	ended           *apierror.Error // Guarded by mu. Why the membership ended.
	closed          bool            // Guarded by mu. The loop has ended.
	registeredUntil time.Time       // Guarded by mu. When its last registration ended, or when it was opened.
	recalls         int             // Guarded by mu. Sent to the client, and not answered.
	keepAfter       time.Time       // Guarded by mu. Earliest time for keepLeases to look at held again.
}

// pendingLease is a range of leased records that were not sent. They are readable once this node has applied index.
type pendingLease struct {
	lease.Range
	index uint64
	since time.Time
}

// Consume makes the client a member of a group, at any node.
func (c *Caller) Consume(id uint64, m *protocol.Consume) (protocol.Message, *apierror.Error) {
	name := topic.Name(m.Group)
	if m.Window == 0 || m.Window > group.WindowMax {
		return nil, apierror.Invalid("the window is %d records; it must be from 1 to %d", m.Window, group.WindowMax)
	}

	g, fail := findGroup(c, name)
	if fail != nil {
		return nil, fail
	}
	if len(m.Held) > 0 && m.Resets != g.Resets {
		return nil, errHeldBeforeReset
	}

	k := newConsumer(name, m.Window)
	k.groupID, k.resets, k.name, k.emit = g.ID, g.Resets, group.NameOf(c.Peer.Principal, m.Member), k.push
	k.epoch = m.Epoch
	k.buffers = m.Buffers
	k.registeredUntil = time.Now()
	if fail := k.attach(c); fail != nil {
		return nil, fail
	}
	if fail := k.open(c, m.Sub, k); fail != nil {
		return nil, fail
	}

	k.setHeldLocked(m.Held, g.Spec.AckWait)
	c.Output.Push(&protocol.OK{Applied: c.Node.Replica.View().Applied()}, id)
	k.start(k.loop)
	return nil, nil
}

func newConsumer(name topic.Name, window uint32) *consumer {
	return &consumer{group: name, window: int(window), settleSlots: make(chan struct{}, settlesMax)}
}

func findGroup(c *Caller, name topic.Name) (*state.Group, *apierror.Error) {
	g, ok := c.Node.Replica.View().Group(name)
	if !ok { // another node may have made it a moment ago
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
	// After a conflict the member has come back over another connection.
	if fail != nil && fail.Code() != protocol.CodeConflict {
		c.report(fail)
	}
}

// mayReturn reports whether a member that has ended for this reason, or with its connection, could come back.
func (c *consumer) mayReturn(fail *apierror.Error) bool {
	refused, _ := errors.AsType[*identity.RefusedError](c.c.Node.Identity.Recheck(&c.c.Peer))
	return (refused == nil || refused.Reason != identity.ReasonRevoked) &&
		(fail == nil || fail.Code() != protocol.CodeDenied)
}

// runOnce registers the consumer if necessary, and sends leased records while the outbox has space.
func (c *consumer) runOnce() *apierror.Error {
	if fail := c.register(); fail != nil {
		return fail
	}
	if fail := c.attach(c.c); fail != nil {
		return fail
	}

	c.sendSettlements()
	c.giveBackThrottled()
	for c.sendRecall(); !c.full && c.mayDeliver(); c.sendRecall() {
		c.reader = c.c.NewReader(policy.Consume) // first, so that InForce covers the right to the group
		if fail := c.c.Require(Consuming, c.group); fail != nil {
			return fail
		}

		g, registration, fail := c.next()
		if fail != nil || registration == nil {
			return fail
		}
		if err := c.c.Node.Replica.WaitApplied(c.ctx, g.index); err != nil {
			registration.GiveBack(g.Range, 0)
			return nil
		}

		buf, release := c.c.AcquireBuffer(c.ctx)
		if buf == nil {
			c.putBack(g, registration)
			return nil
		}

		fail = c.deliver(&g.Range, registration, buf)
		c.flush()
		release()
		if fail != nil {
			return fail
		}

		c.awaitDownload(&g, registration)
		c.putBack(g, registration)
	}

	return nil
}

// awaitDownload waits briefly if the records of a lease are on their way from the bucket. If they do not come, it gives
// the lease back, which does not count as a delivery.
func (c *consumer) awaitDownload(g *pendingLease, registration group.Registration) {
	p := c.reader.Pending
	if p == nil || g.Count == 0 {
		return
	}
	ctx, cancel := context.WithDeadline(c.ctx, g.since.Add(min(refusedDelay, c.ackWait()/4)))
	defer cancel()
	if p.Cause != nil || !p.Wait(ctx) {
		registration.GiveBack(g.Range, refusedDelay)
		g.Count = 0
	}
}

// giveBackThrottled returns the leases that have waited for the read quota for a quarter of their time. If they
// expired, they would count as failed deliveries. The coordinator leases them again. A member with a buffer gets a
// recall instead.
func (c *consumer) giveBackThrottled() {
	if c.buffers || c.c.rates().read.Bytes == 0 {
		return
	}

	var old []pendingLease
	var from group.Registration

	c.mu.Lock()
	if len(c.leases) > 0 && c.membership.registration != nil && time.Since(c.leases[0].since) > c.ackWait()/4 {
		old = c.leases
		from = c.membership.registration
		c.leases = nil
	}
	c.mu.Unlock()

	for _, g := range old {
		from.GiveBack(g.Range, 0)
	}
}

// next takes the oldest lease and its registration. It returns a nil registration if there is none.
func (c *consumer) next() (g pendingLease, from group.Registration, fail *apierror.Error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended != nil || len(c.leases) == 0 || c.membership.registration == nil {
		return g, nil, c.ended
	}
	g = c.leases[0]
	c.leases = c.leases[1:]
	if len(c.leases) == 0 {
		c.leases = nil
	}
	return g, c.membership.registration, nil
}

// putBack keeps the rest of a lease until there is space for more. After the registration has ended, the coordinator
// leases it again.
func (c *consumer) putBack(g pendingLease, from group.Registration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if g.Count > 0 && c.membership != nil && c.membership.registration == from {
		c.leases = slices.Insert(c.leases, 0, g)
	}
}

// ackWait is how long the client may hold a record, according to this node's state.
func (c *consumer) ackWait() time.Duration {
	g, ok := c.c.Node.Replica.View().Group(c.group)
	if !ok {
		return 0
	}
	return g.Spec.AckWait
}

// deliver sends the first records of a lease, as many as one read returns, and removes them from it.
func (c *consumer) deliver(g *lease.Range, registration group.Registration, buffer *[]byte) *apierror.Error {
	giveBack := func(count uint32, after time.Duration) {
		first := *g
		first.Count = min(count, g.Count)
		g.Offset += topic.Offset(first.Count)
		g.Count -= first.Count
		registration.GiveBack(first, after)
	}
	part, ok := c.c.Node.Replica.View().Partition(g.Partition)
	if !ok || !c.reader.May(part.Topic) {
		giveBack(g.Count, group.RetryDelay)
		return nil
	}
	*buffer = (*buffer)[:0]
	stored, _, fail := c.reader.Read(g.Partition, g.Offset, c.c.DeliveryBytes(ReadBytes), buffer)
	switch {
	case !c.reader.InForce():
		giveBack(g.Count, 0)
		return nil
	case fail == apierror.ErrPending:
		return nil
	case fail == ErrTrimmed, fail == errGone, fail == nil && len(stored) == 0: // the state and the store will agree
		giveBack(g.Count, group.RetryDelay)
		return nil
	}
	var b batch.Batch
	for unpacked := 0; len(stored) > 0 && g.Count > 0 && unpacked < ReadBytes; {
		if stored, fail = c.reader.Parse(stored, &b); fail != nil {
			break
		}
		if c.reader.Hides(&b.Meta) { // another member may read it
			giveBack(uint32(b.End()-g.Offset), refusedDelay)
			continue
		}
		if fail = c.reader.Unpack(&b); fail != nil {
			break
		}
		unpacked += len(b.Records)
		fail = c.reader.Corrupt(c.send(&part, &b, g))
		if fail != nil {
			break
		}
	}

	if fail != nil && fail.Code() == protocol.CodeCorrupt {
		// All leased records of a batch that cannot be unpacked go back at once, so that it is not tried for each of them.
		giveBack(uint32(max(b.End()-g.Offset, 1)), refusedDelay)
		if g.Count > 0 || c.busy() { // An error now would end the leases of intact records.
			return nil
		}
	}
	return fail
}

// refusedDelay is when a record that this member could not get is leased again.
const refusedDelay = time.Second

// busy reports whether the member has leases, sent or not.
func (c *consumer) busy() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.leases) > 0 || c.held.Len() > 0
}

// send sends the leased records of one batch and removes them from the lease. Records that have expired, or that
// compaction has removed, are settled instead.
func (c *consumer) send(part *state.Partition, b *batch.Batch, g *lease.Range) error {
	var expired []protocol.Settlement
	m := newRun(part, b)
	m.Attempt = g.Attempt
	flush := func() {
		if m.Count > 0 {
			c.emit(&m)
			m.Count = 0
		}
	}

	records := batch.Records(b.Records)
	var r batch.Record
	begin := 0 // of m.Records in the batch: what is sent is copied once, into the outbox
	known, _ := c.c.Node.Replica.View().Cursor(c.groupID, part.ID)
	removed := b.Removed.From(b.BaseOffset)

	for at := b.BaseOffset; at < b.End() && g.Count > 0; at++ {
		at = min(removed.NextOut(at), g.Offset)
		from := len(b.Records) - len(records.Rest())
		gone := removed.Has(at)
		if !gone && !records.Next(&r) {
			break
		}
		if at < g.Offset {
			continue
		}

		g.Offset++
		g.Count--
		if gone || c.reader.Expired(b, &r) && !(known != nil && known.Redelivered(at)) {
			flush()
			expired = append(expired, protocol.Settlement{Op: protocol.SettleAck, ID: uint64(part.ID),
				Offset: int64(at), Count: 1, Attempt: g.Attempt, Reason: skipReason(b, gone)})
			continue
		}

		if m.Count == 0 {
			m.Offset, begin = int64(at), from
		}

		m.Count++
		m.Records = b.Records[begin : len(b.Records)-len(records.Rest())]
	}

	flush()
	for items := range slices.Chunk(expired, protocol.SettlementsMax) {
		c.settle(items, func(*protocol.Settled, *apierror.Error) {})
	}
	return records.Err()
}

// skipReason tells the coordinator how to count a record of a batch that is gone, or else has expired.
func skipReason(b *batch.Batch, gone bool) string {
	switch {
	case !gone:
		return group.ReasonExpired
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
	c.runs = append(c.runs, *m)
	if len(c.runs) == leasedRuns {
		c.flush()
	}
}

func (c *consumer) flush() {
	if len(c.runs) > 0 {
		c.c.Output.Push(&protocol.Leased{Sub: c.id, Resets: c.resets, AckWaitMs: uint64(c.ackWait().Milliseconds()),
			Runs: c.runs}, 0)
		c.runs = nil
	}
}

func (c *consumer) countDelivered(m *protocol.Run) {
	c.c.CountDelivered(int64(m.Count), int64(len(m.Records)))
}

// Settle takes a member's settlements and answers once they are in the log. It runs in the reader, because the first
// settlement of a delivery counts.
func (c *Caller) Settle(id uint64, settle *protocol.Settle) error {
	if fail := group.CheckSettlements(settle.Items); fail != nil {
		c.Answer(id, nil, fail)
		return nil
	}
	k, ok := c.Stream(settle.Sub).(*consumer)
	if !ok {
		c.Answer(id, nil, errNotMember)
		return nil
	}
	for i := range settle.Items {
		dropSkipReason(&settle.Items[i])
	}

	select {
	case k.settleSlots <- struct{}{}:
	case <-k.ctx.Done():
	}
	k.settle(settle.Items, func(answer *protocol.Settled, fail *apierror.Error) {
		c.Answer(id, answer, fail)
		select {
		case <-k.settleSlots:
		default: // the membership had already ended
		}
	})
	return nil
}

var errNotMember = apierror.Rejected(protocol.CodeNotLeader,
	"this connection is no longer a member of the group; register again, and repeat the settlement")
