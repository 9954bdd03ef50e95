package client

import (
	"context"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
)

// keepAliveParts is how often a record's lease is extended per lease period while the program works on it.
const keepAliveParts = 3

// keepAlive extends the leases of the records that the program works on, and notices when they are lost. Consumer.mu
// guards it.
type keepAlive struct {
	records  map[*Delivery]context.CancelCauseFunc
	extend   *time.Timer // nil = not running
	deadline time.Time   // by which the broker must answer; zero = nothing is expected
}

// KeepAlive extends the lease of the record repeatedly until stop is called. Use it while the program works on a record
// for longer than the group's acknowledgement time. stop may be called more than once.
func (d *Delivery) KeepAlive() (stop func()) {
	_, stop = d.KeepAliveContext(context.Background())
	return stop
}

// KeepAliveContext is KeepAlive, and also returns a context for the work. It ends with ctx, with stop, or with the
// cause ErrLeaseLost: when the broker says that the lease has ended, when the consumer ends, when it has been without a
// connection for 5 s, or when the broker has not answered for as long as a lease lasts, and at least 5 s. Call it
// once for a delivery.
func (d *Delivery) KeepAliveContext(ctx context.Context) (_ context.Context, stop func()) {
	return d.keepAlive(ctx, false)
}

func (d *Delivery) keepAlive(ctx context.Context, handled bool) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	k := d.consumer

	k.mu.Lock()
	defer k.mu.Unlock()

	if k.alive.records == nil {
		k.alive.records = map[*Delivery]context.CancelCauseFunc{}
	}

	k.alive.records[d], d.handled = cancel, handled
	if d.state != started || k.err != nil {
		k.loseLocked(d)
	}
	if k.alive.extend == nil {
		k.alive.extend = time.AfterFunc(max(k.ackWait/keepAliveParts, time.Millisecond), k.extendAll)
	}

	return ctx, func() {
		cancel(nil)
		k.mu.Lock()
		defer k.mu.Unlock()
		delete(k.alive.records, d)
	}
}

func (c *Consumer) setAckWaitLocked(d time.Duration) {
	if d < c.ackWait && c.alive.extend != nil {
		c.alive.extend.Reset(0)
	}
	c.ackWait = d
}

// extendAll runs on a timer, for as long as it finds records.
func (c *Consumer) extendAll() {
	c.mu.Lock()
	if len(c.alive.records) == 0 {
		c.alive.extend = nil
	} else {
		c.alive.extend.Reset(max(c.ackWait/keepAliveParts, time.Millisecond))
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
			c.queueLocked(&settling{resetCount: d.resetCount, item: d.item(protocol.SettleExtend)})
			c.expectLocked(max(c.ackWait-c.ackWait/keepAliveParts, protocol.RejoinTime))
		}
	}
}

// expectLocked gives up all records unless the broker answers within a time.
func (c *Consumer) expectLocked(within time.Duration) {
	deadline := time.Now().Add(within)
	if !c.alive.deadline.IsZero() && !c.alive.deadline.After(deadline) {
		return
	}

	c.alive.deadline = deadline
	time.AfterFunc(within, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.alive.deadline.Equal(deadline) {
			c.alive.deadline = time.Time{}
			c.loseAllLocked()
		}
	})
}

// confirmedLocked notes an answer of the broker.
func (c *Consumer) confirmedLocked() {
	if c.accepted {
		c.alive.deadline = time.Time{}
	}
}

// onExtended notes that the broker keeps the leases alive while it does not get to the consumer's own extensions.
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

// loseAllLocked ends the work on all records that are kept alive. They stay held until the program settles or releases
// them, since the broker may still have them for this member.
func (c *Consumer) loseAllLocked() {
	for _, cancel := range c.alive.records {
		cancel(ErrLeaseLost)
	}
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
