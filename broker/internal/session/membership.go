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
func (p *membership) Leased(ranges []lease.Range, index uint64) {
	p.k.mu.Lock()
	defer p.k.mu.Unlock()
	if p.k.membership != p {
		return
	}
	p.idle = p.idle || len(ranges) == 0
	now := time.Now()
	for _, g := range ranges {
		p.k.leases = append(p.k.leases, pendingLease{g, index, now})
	}
	p.k.Signal()
}

// Ended implements group.Receiver. If the coordinator has moved to another node, the consumer registers there.
func (p *membership) Ended(fail *apierror.Error) {
	p.k.mu.Lock()
	defer p.k.mu.Unlock()
	if p.k.membership != p {
		return
	}
	// unsent records are leased again
	p.k.membership = nil
	p.k.leases = nil
	p.k.registeredUntil = time.Now()
	if !group.Moved(fail) {
		p.k.ended = fail
	}
	p.k.Signal()
}

// register registers the consumer with the coordinator, unless it is registered. Only loop calls it.
func (k *consumer) register() *apierror.Error {
	k.mu.Lock()
	over := k.ended
	registered := k.membership != nil
	k.mu.Unlock()
	if over != nil || registered {
		return over
	}
	k.endIfStranded()
	if wait := time.Until(k.registerAfter); wait > 0 {
		time.AfterFunc(wait, k.Signal)
		return nil
	}
	k.registerAfter = time.Now().Add(group.RetryDelay)
	g, fail := group.Current(k.c.Node.Replica.View(), k.group, k.groupID, k.resets)
	if fail != nil { // the client must learn that its leases have ended
		return fail
	}
	p := &membership{k: k}
	held := k.startMembership(p)
	registration := k.c.Node.Groups.Register(g, &group.Member{Name: k.name, Principal: k.c.Peer.Principal,
		SPKI: k.c.Peer.SPKI, Window: k.window, Receiver: p, Epoch: k.epoch, Buffers: k.buffers}, held)
	k.mu.Lock()
	defer k.mu.Unlock()
	switch {
	case k.membership != p: // it has ended already
	case registration == nil:
		k.membership = nil
		time.AfterFunc(group.RetryDelay, k.Signal)
	default:
		p.registration = registration
	}
	return nil
}

var errStranded = apierror.New(protocol.CodeNoQuorum,
	"this node cannot reach the leader; connect to another one, so that your group keeps your records for you")

// endIfStranded sends a client to another node while it can still keep its records there.
func (k *consumer) endIfStranded() {
	k.mu.Lock()
	stranded := k.buffers && k.held.Len() > 0 && time.Since(k.registeredUntil) > protocol.RejoinTime/2
	k.mu.Unlock()
	if stranded {
		k.c.Lifetime.end(errStranded)
	}
}

// startMembership makes p the current registration, and lists the records that the consumer holds.
func (k *consumer) startMembership(p *membership) []protocol.HeldRecord {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.membership = p
	k.settleAfter = time.Time{}
	return k.heldLocked()
}

// heldLocked lists the records that were sent and are not settled. A member that lets leases expire can have more
// of them than a message may list. Those that expire first are then left out, and the coordinator frees them.
func (k *consumer) heldLocked() []protocol.HeldRecord {
	list := make([]protocol.HeldRecord, 0, k.held.Len())
	for p, h := range k.held.All() {
		list = append(list, protocol.HeldRecord{ID: p.ID, Offset: p.Offset, Attempt: h.attempt})
	}
	if len(list) <= protocol.HeldMax {
		return list
	}

	slices.SortFunc(list, func(a, b protocol.HeldRecord) int {
		return k.held.Get(b.ID, b.Offset).until.Compare(k.held.Get(a.ID, a.Offset).until)
	})
	return list[:protocol.HeldMax]
}
