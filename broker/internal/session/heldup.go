package session

import (
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/protocol"
)

// heldUpMax is by how much the broker prolongs a lease without an extension from its member. It needs a limit because
// it cannot tell whether a member whose requests it does not read is still working.
const heldUpMax = 5 * time.Minute

// KeepLeases extends the leases of the caller's members for them. Call it while the broker does not read the caller's
// requests, since their extensions and settlements may be among these. It returns when to call it again.
func (c *Caller) KeepLeases() (again time.Duration) {
	again = time.Second
	for _, st := range c.Streams() {
		if k, ok := st.(*consumer); ok {
			again = min(again, k.keepLeases())
		}
	}
	return again
}

// keepLeases is KeepLeases for one member. The coordinator gets ordinary extensions, and checks them as usual.
func (c *consumer) keepLeases() (again time.Duration) {
	ackWait := c.ackWait()
	again = max(ackWait/8, 10*time.Millisecond)
	now := time.Now()

	c.mu.Lock()
	unanswered := slices.ContainsFunc(c.pending, func(w *pendingSettlement) bool { return w.byBroker })
	if c.closed || unanswered || now.Before(c.keepAfter) {
		c.mu.Unlock()
		return again
	}
	c.keepAfter = now.Add(again)

	// A younger lease is left alone: an extension marks the record as started, and it would never be recalled.
	var due []protocol.Settlement
	for p, h := range c.held.All() {
		if h.prolonged < heldUpMax && h.until.Sub(now) < ackWait-ackWait/4 {
			due = append(due, protocol.Settlement{Op: protocol.SettleExtend, ID: p.ID, Offset: p.Offset, Count: 1,
				Attempt: h.attempt})
		}
	}

	for items := range slices.Chunk(due, protocol.SettlementsMax) {
		// Without the event, the client would give up its work because its own extensions get no answer.
		done := func(answer *protocol.Settled, fail *apierror.Error) {
			if fail == nil && len(answer.Stale) < len(items) {
				c.c.Output.Push(&protocol.Event{Type: protocol.EventExtended, Sub: c.id}, 0)
			}
		}
		c.pending = append(c.pending, &pendingSettlement{items: items, done: done, byBroker: true})
	}
	c.mu.Unlock()

	c.sendSettlements()
	return again
}
