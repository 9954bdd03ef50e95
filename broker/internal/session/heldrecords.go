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
func (k *consumer) hold(m *protocol.Run) {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := time.Now()
	if k.held.Len() >= 2*k.window || !k.chargeHeldLocked() {
		for p, h := range k.held.All() {
			if !h.until.After(now) {
				k.held.Delete(p.ID, p.Offset)
			}
		}
	}
	until := now.Add(k.ackWait())
	for i := range int64(m.Count) {
		k.held.Set(m.ID, m.Offset+i, heldRecord{attempt: m.Attempt, until: until})
	}
}

// chargeHeldLocked counts the memory of the held records, and reports whether the identity has that much.
func (k *consumer) chargeHeldLocked() bool {
	bytes := k.held.Bytes() / streamBytes * streamBytes
	if k.closed {
		bytes = 0
	}
	if bytes < k.heldBytes {
		k.c.Account.streams.Release(k.heldBytes - bytes)
	} else if bytes > k.heldBytes && !k.c.Account.streams.TryAcquire(bytes-k.heldBytes) {
		return false
	}
	k.heldBytes = bytes
	return true
}

// settle passes on what the client settles, in order. done gets the answer once it is in the log, whichever node leads
// by then.
func (k *consumer) settle(items []protocol.Settlement, done func(*protocol.Settled, *apierror.Error)) {
	k.mu.Lock()
	if k.closed {
		k.mu.Unlock()
		done(nil, errNotMember)
		return
	}
	k.pending = append(k.pending, &pendingSettlement{items: items, done: done})
	k.mu.Unlock()
	k.sendSettlements()
}

// sendSettlements passes pending settlements to the coordinator. It holds the lock sending meanwhile, so that they
// arrive in order.
func (k *consumer) sendSettlements() {
	k.sending.Lock()
	defer k.sending.Unlock()
	for {
		w, p := k.nextSettlement()
		if w == nil {
			return
		}
		p.registration.Settle(w.items, func(a *protocol.Settled, fail *apierror.Error) { k.onSettled(w, p, a, fail) })
	}
}

func (k *consumer) nextSettlement() (*pendingSettlement, *membership) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.membership == nil || k.membership.registration == nil || time.Now().Before(k.settleAfter) {
		return nil, nil
	}
	for _, w := range k.pending {
		if w.sentTo != k.membership {
			w.sentTo = k.membership
			return w, k.membership
		}
	}
	return nil, nil
}

// onSettled takes the coordinator's answer. If the coordinator has moved, the settlement is sent again: settling twice
// changes nothing.
func (k *consumer) onSettled(w *pendingSettlement, p *membership, a *protocol.Settled, fail *apierror.Error) {
	k.mu.Lock()
	switch {
	case w.sentTo != p || !slices.Contains(k.pending, w): // it was sent elsewhere since
		k.mu.Unlock()
		return
	case fail != nil && group.Moved(fail) && !k.closed:
		// a node takes a moment to see that it does not lead any more
		w.sentTo, k.settleAfter = nil, time.Now().Add(group.RetryDelay)
		k.mu.Unlock()
		time.AfterFunc(group.RetryDelay, k.Signal)
		return
	}
	k.pending = slices.DeleteFunc(k.pending, func(o *pendingSettlement) bool { return o == w })
	if fail == nil || fail.Code() == protocol.CodeLimit { // the member also loses records that a limit refused
		k.releaseHeldLocked(w)
		k.chargeHeldLocked()
	}
	k.mu.Unlock()
	w.done(a, fail)
}

func (k *consumer) releaseHeldLocked(w *pendingSettlement) {
	until := time.Now().Add(k.ackWait())
	for i := range w.items {
		s := &w.items[i]
		for at := s.Offset; at < s.Offset+int64(s.Count); at++ {
			switch h := k.held.Get(s.ID, at); {
			case h == nil || h.attempt != s.Attempt:
			case w.byBroker:
				h.prolonged += until.Sub(h.until)
				h.until = until
			case s.Op == protocol.SettleExtend:
				h.prolonged = 0
				h.until = until
			default:
				k.held.Delete(s.ID, at)
			}
		}
	}
}

// clientLeaves notes which records the client's program is working on when the client leaves. If it does not say, these
// are all that were sent.
func (k *consumer) clientLeaves(m *protocol.Unsubscribe) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.leaving = true
	k.heldByProgram = m.Held
	if !m.HasHeld {
		k.heldByProgram = k.heldLocked()
	}
}

// close ends the membership on this connection. Only the records that a client has left with count as delivered. One
// that may return keeps those that were sent. Settlements that the coordinator has not received fail.
func (k *consumer) close(mayReturn bool) {
	k.mu.Lock()
	k.closed = true
	k.chargeHeldLocked()
	p, sent, leaving, delivered := k.membership, k.heldLocked(), k.leaving, k.heldByProgram
	k.membership, k.leases = nil, nil
	var lost []*pendingSettlement
	k.pending = slices.DeleteFunc(k.pending, func(w *pendingSettlement) bool {
		if w.sentTo == nil || w.sentTo != p {
			lost = append(lost, w)
			return true
		}
		return false
	})
	k.mu.Unlock()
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
