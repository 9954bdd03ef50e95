package session

import (
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group"
	"github.com/waxwing-mq/waxwing/protocol"
)

// settlesMax is how many SETTLE frames of a member may wait for an answer. At the limit the broker stops reading its
// connection.
const settlesMax = 16

// heldRecord is a record that was sent to the client and is not settled.
type heldRecord struct {
	attempt   uint64
	until     time.Time     // approximate end of its lease
	prolonged time.Duration // how much keepLeases has added since the client last extended the lease
}

// pendingSettlement is a SETTLE request of the client without an answer.
type pendingSettlement struct {
	items  []protocol.Settlement
	done   func(*protocol.Settled, *apierror.Error)
	sentTo *membership // Guarded by consumer.mu. The registration that got it, or nil if it is unsent.

	byBroker bool // The items are extensions that keepLeases has made.
}

// hold remembers the records of a delivery until they are settled. Records whose lease has expired are forgotten when
// the client holds twice its window, or when memory is short.
func (c *consumer) hold(m *protocol.Run) {
	c.mu.Lock()
	defer c.mu.Unlock()

	now := time.Now()
	if c.held.Len() >= 2*c.window || !c.chargeHeldLocked() {
		for p, h := range c.held.All() {
			if !h.until.After(now) {
				c.held.Delete(p.ID, p.Offset)
			}
		}
	}

	until := now.Add(c.ackWait())
	for i := range int64(m.Count) {
		c.held.Set(m.ID, m.Offset+i, heldRecord{attempt: m.Attempt, until: until})
	}
}

// chargeHeldLocked brings the identity's budget up to date with the memory of the held records. It returns false if the
// budget has no room for them.
func (c *consumer) chargeHeldLocked() bool {
	bytes := c.held.Bytes() / streamBytes * streamBytes // Round down, so that the shared budget is rarely touched.
	if c.closed {
		bytes = 0
	}

	if bytes < c.heldBytes {
		c.caller.Account.streams.Release(c.heldBytes - bytes)
	} else if bytes > c.heldBytes && !c.caller.Account.streams.TryAcquire(bytes-c.heldBytes) {
		return false
	}

	c.heldBytes = bytes
	return true
}

// settle passes settlements on to the coordinator, in order. done gets the answer once they are in the log, whichever
// node leads by then.
func (c *consumer) settle(items []protocol.Settlement, done func(*protocol.Settled, *apierror.Error)) {
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		done(nil, errNotMember)
		return
	}

	c.pending = append(c.pending, &pendingSettlement{items: items, done: done})
	c.mu.Unlock()
	c.sendSettlements()
}

// sendSettlements passes pending settlements to the coordinator. It holds the lock sending meanwhile, so that they
// arrive in order.
func (c *consumer) sendSettlements() {
	c.sending.Lock()
	defer c.sending.Unlock()
	for {
		settlement, joined := c.nextSettlement()
		if settlement == nil {
			return
		}
		joined.registration.Settle(settlement.items, func(a *protocol.Settled, fail *apierror.Error) {
			c.onSettled(settlement, joined, a, fail)
		})
	}
}

// nextSettlement returns the oldest settlement that the current registration has not got, and notes it as sent. So a
// new registration gets all unanswered settlements again. It returns nil if none can be sent now.
func (c *consumer) nextSettlement() (*pendingSettlement, *membership) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.membership == nil || c.membership.registration == nil || time.Now().Before(c.settleAfter) {
		return nil, nil
	}

	for _, settlement := range c.pending {
		if settlement.sentTo != c.membership {
			settlement.sentTo = c.membership
			return settlement, c.membership
		}
	}
	return nil, nil
}

// onSettled takes the coordinator's answer. If the coordinator has moved, the settlement is sent again: settling twice
// changes nothing.
func (c *consumer) onSettled(settlement *pendingSettlement, joined *membership, answer *protocol.Settled,
	fail *apierror.Error) {
	c.mu.Lock()
	switch {
	case settlement.sentTo != joined || !slices.Contains(c.pending, settlement):
		// The settlement was sent elsewhere since, or has been answered.
		c.mu.Unlock()
		return
	case fail != nil && group.Moved(fail) && !c.closed:
		// Wait before the retry, because a node takes a moment to see that it does not lead any more.
		settlement.sentTo = nil
		c.settleAfter = time.Now().Add(group.RetryDelay)
		c.mu.Unlock()
		time.AfterFunc(group.RetryDelay, c.Signal)
		return
	}

	c.pending = slices.DeleteFunc(c.pending, func(o *pendingSettlement) bool { return o == settlement })
	if fail == nil || fail.Code() == protocol.CodeLimit { // The member also loses records that a limit has refused.
		c.releaseHeldLocked(settlement)
		c.chargeHeldLocked()
	}
	isExhausted := c.membership != nil && c.membership.exhausted
	c.mu.Unlock()

	settlement.done(answer, fail)

	// The coordinator's word that it has no records can overtake this answer; see damageIfExhausted.
	if isExhausted {
		c.Signal()
	}
}

// releaseHeldLocked applies an answered settlement to the held records. Extensions move the end of a lease, and all
// other operations remove the record.
func (c *consumer) releaseHeldLocked(settlement *pendingSettlement) {
	until := time.Now().Add(c.ackWait())
	for i := range settlement.items {
		s := &settlement.items[i]
		for at := s.Offset; at < s.Offset+int64(s.Count); at++ {
			switch h := c.held.Get(s.ID, at); {
			case h == nil || h.attempt != s.Attempt: // The settlement is about another delivery.
			case settlement.byBroker:
				h.prolonged += until.Sub(h.until)
				h.until = until
			case s.Op == protocol.SettleExtend:
				h.prolonged = 0
				h.until = until
			default:
				c.held.Delete(s.ID, at)
			}
		}
	}
}

// clientLeaves notes which records the client's program is working on when the client leaves. If it does not say, these
// are all that were sent.
func (c *consumer) clientLeaves(m *protocol.Unsubscribe) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.leaving = true
	c.heldByProgram = m.Held
	if !m.HasHeld {
		c.heldByProgram = c.heldLocked()
	}
}

// close ends the membership on this connection. If the client has only lost its connection and may return, the
// coordinator keeps the records that were sent for it. Otherwise the member leaves, and only the records that the
// client has listed when it unsubscribed count as delivered. Settlements that the coordinator has not received fail.
func (c *consumer) close(mayReturn bool) {
	c.mu.Lock()
	c.closed = true
	c.chargeHeldLocked()
	joined := c.membership
	sent := c.heldLocked()
	leaving := c.leaving
	delivered := c.heldByProgram
	c.membership, c.leases = nil, nil

	// Settlements that the current registration has got stay pending, because their answers will still come.
	var lost []*pendingSettlement
	c.pending = slices.DeleteFunc(c.pending, func(settlement *pendingSettlement) bool {
		if settlement.sentTo == nil || settlement.sentTo != joined {
			lost = append(lost, settlement)
			return true
		}
		return false
	})
	c.mu.Unlock()

	for _, settlement := range lost {
		settlement.done(nil, errNotMember)
	}

	switch {
	case joined == nil || joined.registration == nil:
	case mayReturn && !leaving:
		joined.registration.Suspend(sent)
	default:
		joined.registration.Leave(delivered)
	}
}
