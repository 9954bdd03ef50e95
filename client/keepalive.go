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

func (k *Consumer) setAckWaitLocked(d time.Duration) {
	if d < k.ackWait && k.alive.extend != nil {
		k.alive.extend.Reset(0)
	}
	k.ackWait = d
}

// extendAll runs on a timer, for as long as it finds records.
func (k *Consumer) extendAll() {
	k.mu.Lock()
	if len(k.alive.records) == 0 {
		k.alive.extend = nil
	} else {
		k.alive.extend.Reset(max(k.ackWait/keepAliveParts, time.Millisecond))
		k.extendAllLocked()
	}
	k.mu.Unlock()
	k.send()
}

func (k *Consumer) extendAllLocked() {
	if !k.accepted {
		return
	}
	for d := range k.alive.records {
		if d.state == started {
			k.queueLocked(&settling{resetCount: d.resetCount, item: d.item(protocol.SettleExtend)})
			k.expectLocked(max(k.ackWait-k.ackWait/keepAliveParts, protocol.RejoinTime))
		}
	}
}

// expectLocked gives up all records unless the broker answers within a time.
func (k *Consumer) expectLocked(within time.Duration) {
	deadline := time.Now().Add(within)
	if !k.alive.deadline.IsZero() && !k.alive.deadline.After(deadline) {
		return
	}
	k.alive.deadline = deadline
	time.AfterFunc(within, func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		if k.alive.deadline.Equal(deadline) {
			k.alive.deadline = time.Time{}
			k.loseAllLocked()
		}
	})
}

// confirmedLocked notes an answer of the broker.
func (k *Consumer) confirmedLocked() {
	if k.accepted {
		k.alive.deadline = time.Time{}
	}
}

// onExtended notes that the broker keeps the leases alive while it does not get to the consumer's own extensions.
func (k *Consumer) onExtended(s *session) {
	k.mu.Lock()
	defer k.mu.Unlock()

	if k.sess == s {
		k.confirmedLocked()
	}
}

func (k *Consumer) loseAll() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.loseAllLocked()
}

// loseAllLocked ends the work on all records that are kept alive. They stay held until the program settles or releases
// them, since the broker may still have them for this member.
func (k *Consumer) loseAllLocked() {
	for _, cancel := range k.alive.records {
		cancel(ErrLeaseLost)
	}
	clear(k.alive.records)
}

// loseLocked forgets a record whose lease has ended, and ends the work on it.
func (k *Consumer) loseLocked(d *Delivery) {
	if cancel := k.alive.records[d]; cancel != nil {
		cancel(ErrLeaseLost)
		delete(k.alive.records, d)
	}
	k.dropLocked(d)
}
