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
	prolonged time.Duration // by the broker, since the client last extended it
}

// pendingSettlement is a SETTLE request of the client without an answer.
type pendingSettlement struct {
	items  []protocol.Settlement
	done   func(*protocol.Settled, *apierror.Error)
	sentTo *membership // Guarded by consumer.mu. Where it was sent; nil = not sent yet.

	byBroker bool // It has the extensions of keepLeases.
}

// hold notes the records of a delivery. Records that expired are forgotten when a client holds twice its window, or
// memory is short.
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

// chargeHeldLocked counts the memory of the held records, and reports whether the identity has that much.
func (c *consumer) chargeHeldLocked() bool {
	bytes := c.held.Bytes() / streamBytes * streamBytes
	if c.closed {
		bytes = 0
	}
	if bytes < c.heldBytes {
		c.c.Account.streams.Release(c.heldBytes - bytes)
	} else if bytes > c.heldBytes && !c.c.Account.streams.TryAcquire(bytes-c.heldBytes) {
		return false
	}
	c.heldBytes = bytes
	return true
}

// settle passes on what the client settles, in order. done gets the answer once it is in the log, whichever node leads
// by then.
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
		w, p := c.nextSettlement()
		if w == nil {
			return
		}
		p.registration.Settle(w.items, func(a *protocol.Settled, fail *apierror.Error) { c.onSettled(w, p, a, fail) })
	}
}

func (c *consumer) nextSettlement() (*pendingSettlement, *membership) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.membership == nil || c.membership.registration == nil || time.Now().Before(c.settleAfter) {
		return nil, nil
	}

	for _, w := range c.pending {
		if w.sentTo != c.membership {
			w.sentTo = c.membership
			return w, c.membership
		}
	}
	return nil, nil
}

// onSettled takes the coordinator's answer. If the coordinator has moved, the settlement is sent again: settling twice
// changes nothing.
func (c *consumer) onSettled(w *pendingSettlement, p *membership, a *protocol.Settled, fail *apierror.Error) {
	c.mu.Lock()
	switch {
	case w.sentTo != p || !slices.Contains(c.pending, w): // it was sent elsewhere since
		c.mu.Unlock()
		return
	case fail != nil && group.Moved(fail) && !c.closed:
		// a node takes a moment to see that it does not lead any more
		w.sentTo, c.settleAfter = nil, time.Now().Add(group.RetryDelay)
		c.mu.Unlock()
		time.AfterFunc(group.RetryDelay, c.Signal)
		return
	}

	c.pending = slices.DeleteFunc(c.pending, func(o *pendingSettlement) bool { return o == w })
	if fail == nil || fail.Code() == protocol.CodeLimit { // the member also loses records that a limit refused
		c.releaseHeldLocked(w)
		c.chargeHeldLocked()
	}
	c.mu.Unlock()
	w.done(a, fail)
}

func (c *consumer) releaseHeldLocked(w *pendingSettlement) {
	until := time.Now().Add(c.ackWait())
	for i := range w.items {
		s := &w.items[i]
		for at := s.Offset; at < s.Offset+int64(s.Count); at++ {
			switch h := c.held.Get(s.ID, at); {
			case h == nil || h.attempt != s.Attempt:
			case w.byBroker:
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

// close ends the membership on this connection. Only the records that a client has left with count as delivered. One
// that may return keeps those that were sent. Settlements that the coordinator has not received fail.
func (c *consumer) close(mayReturn bool) {
	c.mu.Lock()
	c.closed = true
	c.chargeHeldLocked()
	p, sent, leaving, delivered := c.membership, c.heldLocked(), c.leaving, c.heldByProgram
	c.membership, c.leases = nil, nil
	var lost []*pendingSettlement

	c.pending = slices.DeleteFunc(c.pending, func(w *pendingSettlement) bool {
		if w.sentTo == nil || w.sentTo != p {
			lost = append(lost, w)
			return true
		}
		return false
	})
	c.mu.Unlock()

	for _, w := range lost {
		w.done(nil, errNotMember)
	}

	switch {
	case p == nil || p.registration == nil:
	case mayReturn && !leaving:
		p.registration.Suspend(sent)
	default:
		p.registration.Leave(delivered)
	}
}
