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
func (m *membership) Recall() {
	m.k.mu.Lock()
	defer m.k.mu.Unlock()
	m.recall = recallWanted
	m.k.Signal()
}

// sendRecall passes a recall on to the client. Only loop calls it, so it follows all records that were sent. The answer
// frees the others.
func (c *consumer) sendRecall() {
	c.mu.Lock()
	p := c.membership
	wanted := p != nil && p.registration != nil && p.recall == recallWanted
	if wanted {
		p.recall = recallSent
		c.leases = nil
		c.recalls++
	}
	c.mu.Unlock()

	if wanted {
		c.c.Output.Push(&protocol.Event{Type: protocol.EventRecall, Sub: c.id}, 0)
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
func (c *consumer) noteDemand(m *protocol.Demand) (*membership, *protocol.Demand) {
	c.mu.Lock()
	defer c.mu.Unlock()

	answers := m.HasHeld && c.recalls > 0
	if answers {
		c.recalls--
	}

	p := c.membership
	d := &protocol.Demand{Records: min(m.Records, uint32(c.window))}
	switch {
	case p == nil || p.registration == nil:
		return nil, nil
	case answers && c.recalls == 0 && p.recall == recallSent:
		p.recall = recallNone
		d.HasHeld = true
		d.Held = m.Held
		c.setHeldLocked(m.Held, c.ackWait())
	case d.Records <= p.demand:
		return nil, nil
	}

	p.demand = d.Records
	return p, d
}

// setHeldLocked takes the client's word for the records that it holds. Without memory for them, they are
// delivered again.
func (c *consumer) setHeldLocked(list []protocol.HeldRecord, ackWait time.Duration) {
	before := c.held
	c.held = offsetmap.Rows[heldRecord]{}
	until := time.Now().Add(ackWait)
	for _, h := range list {
		record := heldRecord{attempt: h.Attempt, until: until}
		if known := before.Get(h.ID, h.Offset); known != nil && known.attempt == h.Attempt {
			record = *known // Naming a record does not extend its lease.
		}
		c.held.Set(h.ID, h.Offset, record)
	}

	if !c.chargeHeldLocked() {
		c.held = offsetmap.Rows[heldRecord]{}
		c.chargeHeldLocked()
	}
}
