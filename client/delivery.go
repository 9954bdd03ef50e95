package client

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
)

// Delivery is a record that this member holds until it settles the record or the lease ends. Settling twice is not an
// error; the first settlement counts.
type Delivery struct {
	Message
	// Attempt is the number of this delivery, from 1. After a failover it can be one too low.
	Attempt uint64

	consumer   *Consumer
	id         uint64 // of the partition
	resetCount int    // of the consumer
}

func (d *Delivery) item(op uint8) protocol.Settlement {
	return protocol.Settlement{Op: op, ID: d.id, Offset: d.Offset, Count: 1, Attempt: d.Attempt}
}

// Ack acknowledges the record. It does not wait: acks are sent together, and again after a lost connection. If the
// process ends before that, the record is delivered again.
func (d *Delivery) Ack() { d.consumer.settle(d.resetCount, d.item(protocol.SettleAck), nil) }

// AckSync acknowledges the record and waits until that is durable on a majority. ErrStaleDelivery means that the record
// was delivered again before. If ctx ends first, the outcome is unknown.
func (d *Delivery) AckSync(ctx context.Context) error {
	return d.wait(ctx, d.item(protocol.SettleAck))
}

// Nack returns the record. It is delivered again, to any member, after the group's backoff.
func (d *Delivery) Nack() { d.NackReason("") }

// NackReason is Nack with the error that the program had. If this was the last delivery that the group allows, the dead
// record keeps the first 512 bytes of it. Everybody who may read dead records sees them.
func (d *Delivery) NackReason(reason string) {
	item := d.item(protocol.SettleNack)
	item.Reason = reason
	d.consumer.settle(d.resetCount, item, nil)
}

// Release puts an unsettled record back, as if the program had never got it. Next returns it again, and Consumer.Close
// passes it to other members without counting this delivery. Use it when the program stops before it is done.
func (d *Delivery) Release() {
	k := d.consumer
	k.mu.Lock()
	defer k.mu.Unlock()
	k.releaseLocked(d)
}

func (k *Consumer) releaseLocked(d *Delivery) {
	attempt := k.held.Get(d.id, d.Offset)
	current := attempt != nil && *attempt == d.Attempt && d.resetCount == k.resetCount
	if current && k.err == nil && !slices.Contains(k.queue, d) {
		k.queue = slices.Insert(k.queue, 0, d)
		k.wakeLocked()
	}
}

// NackDelay is Nack with another delay, from 0 (at once) to a year.
func (d *Delivery) NackDelay(delay time.Duration) {
	item := d.item(protocol.SettleNack)
	item.HasDelay, item.DelayMs = true, uint64(max(delay.Milliseconds(), 0))
	d.consumer.settle(d.resetCount, item, nil)
}

// Term rejects the record: it becomes a dead record, with this reason. Term waits like AckSync.
func (d *Delivery) Term(ctx context.Context, reason string) error {
	item := d.item(protocol.SettleTerm)
	item.Reason = reason
	return d.wait(ctx, item)
}

// Extend restarts the lease of the record. It waits for the answer.
func (d *Delivery) Extend(ctx context.Context) error {
	return d.wait(ctx, d.item(protocol.SettleExtend))
}

// KeepAlive extends the lease of the record repeatedly until stop is called. Use it while the program works on a record
// for longer than the group's acknowledgement time. stop may be called more than once.
func (d *Delivery) KeepAlive() (stop func()) {
	k := d.consumer
	k.mu.Lock()
	interval := max(k.ackWait/keepAliveParts, time.Millisecond)
	k.mu.Unlock()
	var mu sync.Mutex
	stopped := false // guarded by mu
	var timer *time.Timer
	mu.Lock()
	defer mu.Unlock()
	timer = time.AfterFunc(interval, func() {
		mu.Lock()
		defer mu.Unlock()
		if !stopped {
			k.renewAll(d)
			timer.Reset(interval)
		}
	})
	return func() {
		mu.Lock()
		defer mu.Unlock()
		stopped = true
		timer.Stop()
	}
}

func (d *Delivery) wait(ctx context.Context, item protocol.Settlement) error {
	if err := checkContext(ctx, "settle", d.consumer.group); err != nil {
		return err
	}
	ctx, cancel := d.consumer.client.bounded(ctx)
	defer cancel()
	answer := make(chan error, 1)
	d.consumer.settle(d.resetCount, item, func(err error) { answer <- err })
	select {
	case err := <-answer:
		return err
	case <-ctx.Done():
		return &UnknownOutcomeError{Op: "settle", Resource: d.consumer.group, Err: ended(ctx)}
	}
}
