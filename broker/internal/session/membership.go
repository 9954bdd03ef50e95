package session

import (
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group"
	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/protocol"
)

// membership is one registration of a consumer. Messages of an earlier registration are ignored.
type membership struct {
	consumer     *consumer
	registration group.Registration // Guarded by consumer.mu. It is nil until Register has returned.
	idle         bool               // Guarded by consumer.mu. The coordinator had no records for it at some time.
	exhausted    bool               // Guarded by consumer.mu. That was the coordinator's last word.
	recall       recallState        // Guarded by consumer.mu.
	demand       uint32             // Guarded by consumer.mu. The last demand that the coordinator was told.
}

// Leased implements group.Receiver.
func (m *membership) Leased(ranges []lease.Range, index uint64) {
	m.consumer.mu.Lock()
	defer m.consumer.mu.Unlock()
	if m.consumer.membership != m {
		return
	}
	m.idle = m.idle || len(ranges) == 0
	m.exhausted = len(ranges) == 0

	now := time.Now()
	for _, leased := range ranges {
		m.consumer.leases = append(m.consumer.leases, pendingLease{leased, index, now})
	}
	m.consumer.Signal()
}

// Ended implements group.Receiver. If the coordinator has moved to another node, the consumer registers there.
func (m *membership) Ended(fail *apierror.Error) {
	m.consumer.mu.Lock()
	defer m.consumer.mu.Unlock()

	if m.consumer.membership != m {
		return
	}

	// Drop the unsent leases. The coordinator leases their records again.
	m.consumer.membership = nil
	m.consumer.leases = nil
	m.consumer.registeredUntil = time.Now()
	if !group.Moved(fail) {
		m.consumer.ended = fail
	}
	m.consumer.Signal()
}

// register registers the consumer with the coordinator, unless it is registered. If no coordinator can be reached, it
// returns nil, and a timer signals the consumer to try again. An error ends the membership. Only runOnce calls it.
func (c *consumer) register() *apierror.Error {
	c.mu.Lock()
	ended := c.ended
	registered := c.membership != nil
	c.mu.Unlock()

	if ended != nil || registered {
		return ended
	}

	// This may close the whole connection, so that the client can keep its records by registering through another node.
	c.endIfLeaderUnreachable()
	if wait := time.Until(c.registerAfter); wait > 0 {
		time.AfterFunc(wait, c.Signal)
		return nil
	}

	c.registerAfter = time.Now().Add(group.RetryDelay)
	g, fail := group.Current(c.caller.Node.Replica.View(), c.group, c.groupID, c.resets)
	if fail != nil { // The group was reset or removed. The client must learn that its leases have ended.
		return fail
	}

	// The coordinator may call Leased or Ended before Register returns. So the membership must be current by then, and mu
	// must not be held. The held records let a new coordinator restore the member's leases.
	joined := &membership{consumer: c}
	held := c.startMembership(joined)
	registration := c.caller.Node.Groups.Register(g, &group.Member{Name: c.name, Principal: c.caller.Peer.Principal,
		SPKI: c.caller.Peer.SPKI, Window: c.window, Receiver: joined, Epoch: c.epoch, Buffers: c.buffers,
		Address: c.caller.RemoteAddr}, held)

	c.mu.Lock()
	defer c.mu.Unlock()

	switch {
	case c.membership != joined: // Ended was called already.
	case registration == nil: // There is no coordinator at the moment.
		c.membership = nil
		time.AfterFunc(group.RetryDelay, c.Signal)
	default:
		joined.registration = registration
	}

	return nil
}

var errLeaderUnreachable = apierror.New(protocol.CodeNoQuorum,
	"this node cannot reach the leader; connect to another one, so that your group keeps your records for you")

// endIfLeaderUnreachable disconnects a client that holds records when this node has been without a coordinator for half
// of protocol.RejoinTime. The client has the other half to register through another node and keep its records.
func (c *consumer) endIfLeaderUnreachable() {
	c.mu.Lock()
	overdue := c.buffers && c.held.Len() > 0 && time.Since(c.registeredUntil) > protocol.RejoinTime/2
	c.mu.Unlock()
	if overdue {
		c.caller.Lifetime.end(errLeaderUnreachable)
	}
}

// startMembership makes a membership the current one, and lists the records that the consumer holds.
func (c *consumer) startMembership(joined *membership) []protocol.HeldRecord {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.membership = joined
	c.settleAfter = time.Time{}
	return c.heldLocked()
}

// heldLocked lists the records that were sent and are not settled. A member that lets leases expire can have more
// of them than a message may list. Those that expire first are then left out, and the coordinator frees them.
func (c *consumer) heldLocked() []protocol.HeldRecord {
	list := make([]protocol.HeldRecord, 0, c.held.Len())
	for p, h := range c.held.All() {
		list = append(list, protocol.HeldRecord{ID: p.ID, Offset: p.Offset, Attempt: h.attempt})
	}
	if len(list) <= protocol.HeldMax {
		return list
	}

	slices.SortFunc(list, func(a, b protocol.HeldRecord) int {
		return c.held.Get(b.ID, b.Offset).until.Compare(c.held.Get(a.ID, a.Offset).until)
	})
	return list[:protocol.HeldMax]
}
