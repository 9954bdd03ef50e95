package session

import (
	"time"

	"github.com/waxwing-mq/waxwing/internal/offsetmap"
	"github.com/waxwing-mq/waxwing/protocol"
)

// recallState is the progress of the coordinator's latest recall. With a recall, the coordinator asks a member for the
// records that still wait in the member's buffer, so that it can lease them to other members.
type recallState uint8

const (
	recallNone   recallState = iota
	recallWanted             // The coordinator has asked, but the client has not been told.
	recallSent               // The client has been told, but has not answered.
)

// Recall implements group.Receiver.
func (m *membership) Recall() {
	m.consumer.mu.Lock()
	defer m.consumer.mu.Unlock()
	m.recall = recallWanted
	m.consumer.Signal()
}

// sendRecall passes a recall on to the client. It runs in the goroutine that sends records, so the event follows all
// records that were sent. It drops the unsent leases: the client's answer will not list them, which frees them at the
// coordinator.
func (c *consumer) sendRecall() {
	c.mu.Lock()
	joined := c.membership
	wanted := joined != nil && joined.registration != nil && joined.recall == recallWanted
	if wanted {
		joined.recall = recallSent
		c.leases = nil
		c.recalls++
	}
	c.mu.Unlock()

	if wanted {
		c.caller.Output.Push(&protocol.Event{Type: protocol.EventRecall, Sub: c.id}, 0)
	}
}

// Demand handles a DEMAND frame, in which a member says how many records it wants. It runs in the goroutine that reads
// requests, so the coordinator gets it after the member's earlier settlements.
func (c *Caller) Demand(_ uint64, m *protocol.Demand) error {
	member, ok := c.Stream(m.Sub).(*consumer)
	if !ok {
		return nil
	}

	member.sending.Lock()
	defer member.sending.Unlock()
	if joined, d := member.noteDemand(m); joined != nil {
		joined.registration.Demand(d)
	}
	return nil
}

// noteDemand returns the demand to pass on to the coordinator, or nil. It passes on only the answer to the latest
// recall and demands that are higher than the last one, so that a client cannot flood the leader. A demand that arrives
// without a registration can be dropped, because a new coordinator begins with a recall.
func (c *consumer) noteDemand(m *protocol.Demand) (*membership, *protocol.Demand) {
	c.mu.Lock()
	defer c.mu.Unlock()

	// The client answers each recall with a list of held records. Only the answer to the last recall is up to date.
	answers := m.HasHeld && c.recalls > 0
	if answers {
		c.recalls--
	}

	joined := c.membership
	demand := &protocol.Demand{Records: min(m.Records, uint32(c.window))}
	switch {
	case joined == nil || joined.registration == nil:
		return nil, nil
	case answers && c.recalls == 0 && joined.recall == recallSent:
		joined.recall = recallNone
		demand.HasHeld = true
		demand.Held = m.Held
		c.setHeldLocked(m.Held, c.ackWait())
	case demand.Records <= joined.demand:
		return nil, nil
	}

	joined.demand = demand.Records
	return joined, demand
}

// setHeldLocked replaces the held records by those that the client says it holds. If the identity has no memory for the
// list, the list is dropped, and the records will be delivered again.
func (c *consumer) setHeldLocked(list []protocol.HeldRecord, ackWait time.Duration) {
	before := c.held
	c.held = offsetmap.Map[heldRecord]{}
	until := time.Now().Add(ackWait)
	for _, h := range list {
		record := heldRecord{attempt: h.Attempt, until: until}
		if known := before.Get(h.ID, h.Offset); known != nil && known.attempt == h.Attempt {
			record = *known // Naming a record does not extend its lease.
		}
		c.held.Set(h.ID, h.Offset, record)
	}

	if !c.chargeHeldLocked() {
		c.held = offsetmap.Map[heldRecord]{}
		c.chargeHeldLocked()
	}
}
