package client

import (
	"context"
	"errors"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
)

// extensionsPerLease is how often a record's lease is extended per lease period while the program works on it.
const extensionsPerLease = 3

// keepAlive extends the leases of the records that the program works on, and notices when they are lost. Consumer.mu
// guards it.
type keepAlive struct {
	records  map[*Delivery]context.CancelCauseFunc
	extend   *time.Timer // runs extendAll; nil once that has found no records
	deadline time.Time   // the leases count as lost unless the broker answers by then; zero if no answer is due
}

// KeepAlive extends the lease of the record repeatedly until stop is called. Use it while the program works on a record
// for longer than the group's acknowledgement time. stop may be called more than once.
func (d *Delivery) KeepAlive() (stop func()) {
	// The work has no context, so nothing can interrupt it. One that has ended already never gets ErrLeaseLost.
	ended, cancel := context.WithCancel(context.Background())
	cancel()

	_, stop = d.KeepAliveContext(ended)
	return stop
}

// KeepAliveContext is KeepAlive, and also returns a context for the work. Call it once for a delivery.
//
// The context ends with ctx, or when stop is called. It ends with the cause ErrLeaseLost when
//   - the broker says that the lease has ended,
//   - the consumer ends,
//   - the consumer has had no connection for 5 s, or
//   - the broker has not answered for as long as a lease lasts, and at least 5 s.
//
// After that, a failure may be due to the interruption. So Nack, Term and Consumer.Close release the record, and Term
// returns ErrStaleDelivery.
func (d *Delivery) KeepAliveContext(ctx context.Context) (_ context.Context, stop func()) {
	return d.keepAlive(ctx, false)
}

// keepAlive implements KeepAliveContext. viaConsume says that the work is a handler of Consume.
func (d *Delivery) keepAlive(ctx context.Context, viaConsume bool) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	consumer := d.consumer

	consumer.mu.Lock()
	defer consumer.mu.Unlock()

	if consumer.alive.records == nil {
		consumer.alive.records = map[*Delivery]context.CancelCauseFunc{}
	}

	consumer.alive.records[d] = cancel
	d.viaConsume = viaConsume
	d.work = ctx
	if d.state != started || consumer.err != nil {
		consumer.loseLocked(d) // the lease is over already, so the context ends at once
	}

	// One timer extends the leases of all records.
	if consumer.alive.extend == nil {
		consumer.alive.extend = time.AfterFunc(max(consumer.ackWait/extensionsPerLease, time.Millisecond), consumer.extendAll)
	}

	return ctx, func() {
		cancel(nil)
		consumer.mu.Lock()
		defer consumer.mu.Unlock()
		delete(consumer.alive.records, d)
	}
}

// interruptedLocked reports whether the library has ended the work on a record that the program has not settled.
func (d *Delivery) interruptedLocked() bool {
	return d.work != nil && !d.settled && errors.Is(context.Cause(d.work), ErrLeaseLost)
}

// setAckWaitLocked notes the duration of a lease. If that has become shorter, the timer could fire too late, so the
// leases are extended at once.
func (c *Consumer) setAckWaitLocked(d time.Duration) {
	if d < c.ackWait && c.alive.extend != nil {
		c.alive.extend.Reset(0)
	}
	c.ackWait = d
}

// extendAll extends all leases that are kept alive. It restarts its timer until there are none.
func (c *Consumer) extendAll() {
	c.mu.Lock()
	if len(c.alive.records) == 0 {
		c.alive.extend = nil
	} else {
		c.alive.extend.Reset(max(c.ackWait/extensionsPerLease, time.Millisecond))
		c.extendAllLocked()
	}
	c.mu.Unlock()
	c.send()
}

func (c *Consumer) extendAllLocked() {
	if !c.accepted {
		return
	}
	for d := range c.alive.records {
		if d.state == started {
			c.queueLocked(&settlement{generation: d.generation, item: d.item(protocol.SettleExtend)})

			// One interval of the lease has passed, so the answer must come within the rest.
			c.expectAnswerLocked(max(c.ackWait-c.ackWait/extensionsPerLease, protocol.RejoinTime))
		}
	}
}

// expectAnswerLocked cancels the work on all records unless the broker answers within the given time. An earlier
// deadline stays in force.
func (c *Consumer) expectAnswerLocked(within time.Duration) {
	deadline := time.Now().Add(within)
	if !c.alive.deadline.IsZero() && !c.alive.deadline.After(deadline) {
		return
	}

	c.alive.deadline = deadline
	time.AfterFunc(within, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.alive.deadline.Equal(deadline) { // otherwise an answer has come, or another deadline applies
			c.alive.deadline = time.Time{}
			c.interruptAllLocked()
		}
	})
}

// confirmedLocked lifts the deadline of expectAnswerLocked, because the broker has answered.
func (c *Consumer) confirmedLocked() {
	if c.accepted {
		c.alive.deadline = time.Time{}
	}
}

// onExtended handles the event that the broker has extended the leases itself, which it does while it delays the
// requests of this connection. The event counts as an answer.
func (c *Consumer) onExtended(s *session) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.sess == s {
		c.confirmedLocked()
	}
}

func (c *Consumer) loseAll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.loseAllLocked()
}

// interruptAllLocked ends the work on all records that are kept alive. The broker may still have them for this member,
// so they stay held, and are extended until the work has stopped: an expired lease would count as a failure.
func (c *Consumer) interruptAllLocked() {
	for _, cancel := range c.alive.records {
		cancel(ErrLeaseLost)
	}
}

// loseAllLocked ends the work on all records that are kept alive, and stops extending their leases.
func (c *Consumer) loseAllLocked() {
	c.interruptAllLocked()
	clear(c.alive.records)
}

// loseLocked forgets a record whose lease has ended, and ends the work on it.
func (c *Consumer) loseLocked(d *Delivery) {
	if cancel := c.alive.records[d]; cancel != nil {
		cancel(ErrLeaseLost)
		delete(c.alive.records, d)
	}
	c.dropLocked(d)
}
