package session

import (
	"time"

	"github.com/waxwing-mq/waxwing/internal/offsetmap"
	"github.com/waxwing-mq/waxwing/protocol"
)

// recallState is how far the coordinator's latest recall has come.
type recallState uint8

const (
	recallNone recallState = iota
	recallWanted
	recallSent
)

// Recall implements group.Receiver.
func (p *membership) Recall() {
	p.k.mu.Lock()
	defer p.k.mu.Unlock()
	p.recall = recallWanted
	p.k.Signal()
}

// sendRecall passes a recall on to the client. Only loop calls it, so it follows all records that were sent. The answer
// frees the others.
func (k *consumer) sendRecall() {
	k.mu.Lock()
	p := k.membership
	wanted := p != nil && p.registration != nil && p.recall == recallWanted
	if wanted {
		p.recall = recallSent
		k.leases = nil
		k.recalls++
	}
	k.mu.Unlock()
	if wanted {
		k.c.Output.Push(&protocol.Event{Type: protocol.EventRecall, Sub: k.id}, 0)
	}
}

// Demand takes what a member wants. It runs in the reader, so it follows the member's earlier settlements.
func (c *Caller) Demand(_ uint64, m *protocol.Demand) error {
	k, ok := c.Stream(m.Sub).(*consumer)
	if !ok {
		return nil
	}
	k.sending.Lock()
	defer k.sending.Unlock()
	if p, d := k.noteDemand(m); p != nil {
		p.registration.Demand(d)
	}
	return nil
}

// noteDemand returns what to tell the coordinator; nil = nothing. That is the answer to its latest recall, or a higher
// demand, so a client cannot flood the leader. A new coordinator begins with a recall.
func (k *consumer) noteDemand(m *protocol.Demand) (*membership, *protocol.Demand) {
	k.mu.Lock()
	defer k.mu.Unlock()
	answers := m.HasHeld && k.recalls > 0
	if answers {
		k.recalls--
	}
	p := k.membership
	d := &protocol.Demand{Records: min(m.Records, uint32(k.window))}
	switch {
	case p == nil || p.registration == nil:
		return nil, nil
	case answers && k.recalls == 0 && p.recall == recallSent:
		p.recall = recallNone
		d.HasHeld = true
		d.Held = m.Held
		k.setHeldLocked(m.Held, k.ackWait())
	case d.Records <= p.demand:
		return nil, nil
	}
	p.demand = d.Records
	return p, d
}

// setHeldLocked takes the client's word for the records that it holds. Without memory for them, they are
// delivered again.
func (k *consumer) setHeldLocked(list []protocol.HeldRecord, ackWait time.Duration) {
	before := k.held
	k.held = offsetmap.Rows[heldRecord]{}
	until := time.Now().Add(ackWait)
	for _, h := range list {
		record := heldRecord{attempt: h.Attempt, until: until}
		if known := before.Get(h.ID, h.Offset); known != nil && known.attempt == h.Attempt {
			record = *known // Naming a record does not extend its lease.
		}
		k.held.Set(h.ID, h.Offset, record)
	}
	if !k.chargeHeldLocked() {
		k.held = offsetmap.Rows[heldRecord]{}
		k.chargeHeldLocked()
	}
}
