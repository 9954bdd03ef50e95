package session

import (
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/protocol"
)

// prolongMax is the most that the broker adds to a lease without an extension from the member. A limit is needed
// because the broker cannot tell whether a member is still working while it does not read the member's requests.
const prolongMax = 5 * time.Minute

// KeepLeases extends the leases of the caller's group members on their behalf. Call it while the broker does not read
// the caller's requests, because the members' own extensions and settlements may be among the unread ones. It returns
// how soon to call it again.
func (c *Caller) KeepLeases() (again time.Duration) {
	again = time.Second
	for _, st := range c.Streams() {
		if member, ok := st.(*consumer); ok {
			again = min(again, member.keepLeases())
		}
	}
	return again
}

// keepLeases is KeepLeases for one member. The coordinator gets ordinary extensions, and checks them as usual. It
// returns how soon to call it again.
func (c *consumer) keepLeases() (again time.Duration) {
	ackWait := c.ackWait()
	again = max(ackWait/8, 10*time.Millisecond)
	now := time.Now()

	c.mu.Lock()

	// Only one round of extensions is under way at a time, so that they cannot pile up while the leader is slow.
	unanswered := slices.ContainsFunc(c.pending, func(settlement *pendingSettlement) bool { return settlement.byBroker })
	if c.closed || unanswered || now.Before(c.keepAfter) {
		c.mu.Unlock()
		return again
	}
	c.keepAfter = now.Add(again)

	// Extend a lease only after a quarter of its time: an extension marks the record as started, and the coordinator never
	// asks for such a record back to give it to another member.
	var due []protocol.Settlement
	for p, h := range c.held.All() {
		if h.prolonged < prolongMax && h.until.Sub(now) < ackWait-ackWait/4 {
			due = append(due, protocol.Settlement{Op: protocol.SettleExtend, ID: p.ID, Offset: p.Offset, Count: 1,
				Attempt: h.attempt})
		}
	}

	for items := range slices.Chunk(due, protocol.SettlementsMax) {
		// Without the event, the client would give up its work because its own extensions get no answer.
		done := func(answer *protocol.Settled, fail *apierror.Error) {
			if fail == nil && len(answer.Stale) < len(items) {
				c.caller.Output.Push(&protocol.Event{Type: protocol.EventExtended, Sub: c.id}, 0)
			}
		}
		c.pending = append(c.pending, &pendingSettlement{items: items, done: done, byBroker: true})
	}
	c.mu.Unlock()

	c.sendSettlements()
	return again
}
