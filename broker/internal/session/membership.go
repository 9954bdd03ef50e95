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
	k            *consumer
	registration group.Registration // Guarded by consumer.mu. nil until it is there.
	idle         bool               // Guarded by consumer.mu. The coordinator had no records for it at some time.
	recall       recallState        // Guarded by consumer.mu.
	demand       uint32             // Guarded by consumer.mu. The last one that the coordinator was told.
}

// Leased implements group.Receiver.
func (m *membership) Leased(ranges []lease.Range, index uint64) {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	if m.k.membership != m {
		return
	}
	m.idle = m.idle || len(ranges) == 0
	now := time.Now()
	for _, g := range ranges {
		m.k.leases = append(m.k.leases, pendingLease{g, index, now})
	}
	m.k.Signal()
}

// Ended implements group.Receiver. If the coordinator has moved to another node, the consumer registers there.
func (m *membership) Ended(fail *apierror.Error) {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()

	if m.k.membership != m {
		return
	}

	// unsent records are leased again
	m.k.membership = nil
	m.k.leases = nil
	m.k.registeredUntil = time.Now()
	if !group.Moved(fail) {
		m.k.ended = fail
	}
	m.k.Signal()
}

// register registers the consumer with the coordinator, unless it is registered. Only loop calls it.
func (c *consumer) register() *apierror.Error {
	c.mu.Lock()
	over := c.ended
	registered := c.membership != nil
	c.mu.Unlock()

	if over != nil || registered {
		return over
	}

	c.endIfStranded()
	if wait := time.Until(c.registerAfter); wait > 0 {
		time.AfterFunc(wait, c.Signal)
		return nil
	}

	c.registerAfter = time.Now().Add(group.RetryDelay)
	g, fail := group.Current(c.c.Node.Replica.View(), c.group, c.groupID, c.resets)
	if fail != nil { // the client must learn that its leases have ended
		return fail
	}

	p := &membership{k: c}
	held := c.startMembership(p)
	registration := c.c.Node.Groups.Register(g, &group.Member{Name: c.name, Principal: c.c.Peer.Principal,
		SPKI: c.c.Peer.SPKI, Window: c.window, Receiver: p, Epoch: c.epoch, Buffers: c.buffers}, held)

	c.mu.Lock()
	defer c.mu.Unlock()

	switch {
	case c.membership != p: // it has ended already
	case registration == nil:
		c.membership = nil
		time.AfterFunc(group.RetryDelay, c.Signal)
	default:
		p.registration = registration
	}

	return nil
}

var errStranded = apierror.New(protocol.CodeNoQuorum,
	"this node cannot reach the leader; connect to another one, so that your group keeps your records for you")

// endIfStranded sends a client to another node while it can still keep its records there.
func (c *consumer) endIfStranded() {
	c.mu.Lock()
	stranded := c.buffers && c.held.Len() > 0 && time.Since(c.registeredUntil) > protocol.RejoinTime/2
	c.mu.Unlock()
	if stranded {
		c.c.Lifetime.end(errStranded)
	}
}

// startMembership makes p the current registration, and lists the records that the consumer holds.
func (c *consumer) startMembership(p *membership) []protocol.HeldRecord {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.membership = p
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
