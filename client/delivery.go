package client

import (
	"context"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
)

// Delivery is a record that this member holds until it settles the record or the lease ends. To settle it, call Ack,
// Nack, Postpone, Term or Release, from any goroutine. Settling twice is not an error; the first settlement counts.
type Delivery struct {
	Message
	// Attempt is the number of this delivery, from 1. A delivery that ends with a failover or with the crash of a member
	// may not be counted. Postponed deliveries never are.
	Attempt uint64

	// Postponed is how often the record was postponed. The broker sets no limit, so a handler can use this for its own.
	Postponed uint64

	consumer    *Consumer
	partitionID uint64
	number      uint64 // names the delivery on the wire; unlike Attempt, it counts postponed ones
	generation  int    // Consumer.generation when the record arrived

	// Guarded by consumer.mu.
	state      deliveryState
	viaConsume bool // a handler of Consume got the record
	settled    bool // the program has settled the record, so a further settlement means nothing

	work context.Context // what KeepAliveContext has returned; may be nil
}

type deliveryState uint8

const (
	buffered deliveryState = iota // the record waits in Consumer.queue
	started                       // the program has received it
	finished                      // the program has settled it, or the lease is over
)

func (d *Delivery) item(op uint8) protocol.Settlement {
	return protocol.Settlement{Op: op, ID: d.partitionID, Offset: d.Offset, Count: 1, Attempt: d.number}
}

// Ack acknowledges the record. It does not wait: acks are sent together, and again after a lost connection. If the
// process ends before that, the record is delivered again.
func (d *Delivery) Ack() { d.settle(d.item(protocol.SettleAck), nil) }

// AckSync acknowledges the record and waits until that is durable on a majority. ErrStaleDelivery means that the
// acknowledgement came too late, and did not count. If ctx ends first, the error is an *UnknownOutcomeError. If the
// consumer ends first, the error is the consumer's, and the acknowledgement may also have counted.
func (d *Delivery) AckSync(ctx context.Context) error {
	return d.wait(ctx, d.item(protocol.SettleAck))
}

// Nack reports that the delivery has failed. The record is delivered again, to any member, after the group's backoff,
// unless it has reached GroupSpec.MaxDeliver. Like Ack, it does not wait.
func (d *Delivery) Nack() { d.NackWith(NackOptions{}) }

// NackOptions are the options of Delivery.NackWith.
type NackOptions struct {
	// Reason is the error that the program had. The group keeps 512 bytes of it, from its start and its end; before
	// cluster version 4 only the first 200 while the record waits. Everybody who may consume the record sees them.
	Reason string

	// Delay is the time until the next delivery, from 0 (at once) to a year. If it is nil, the group's backoff applies.
	Delay *time.Duration
}

// NackWith is Nack with a reason or another delay.
func (d *Delivery) NackWith(o NackOptions) {
	item := d.item(protocol.SettleNack)
	item.Reason = protocol.ShortenReason(o.Reason)
	if o.Delay != nil {
		item.HasDelay, item.DelayMs = true, uint64(max(o.Delay.Milliseconds(), 0))
	}
	d.settle(item, nil)
}

// Release returns an unsettled record at once, and this delivery does not count as an attempt. Use it when the program
// stops before it is done. The record has started, so its TTL no longer applies.
func (d *Delivery) Release() { d.settle(d.item(protocol.SettleRelease), nil) }

// Term rejects the record: it becomes a dead record, with this reason. Term waits like AckSync.
func (d *Delivery) Term(ctx context.Context, reason string) error {
	item := d.item(protocol.SettleTerm)
	item.Reason = protocol.ShortenReason(reason)
	return d.wait(ctx, item)
}

// Extend restarts the lease of the record, which then lasts for GroupSpec.AckWait. It waits for the response, and
// returns ErrStaleDelivery if the lease is lost. KeepAlive does this repeatedly.
func (d *Delivery) Extend(ctx context.Context) error {
	return d.wait(ctx, d.item(protocol.SettleExtend))
}

// wait sends a settlement and waits for its answer. The settlement stays queued if ctx ends first.
func (d *Delivery) wait(ctx context.Context, item protocol.Settlement) error {
	if err := checkContext(ctx, "settle", d.consumer.group); err != nil {
		return err
	}

	ctx, cancel := d.consumer.client.bounded(ctx)
	defer cancel()

	answer := make(chan error, 1)
	d.submit(settlement{generation: d.generation, item: item, awaited: true, done: func(err error) { answer <- err }})
	select {
	case err := <-answer:
		return err
	case <-ctx.Done():
		return &UnknownOutcomeError{Op: "settle", Resource: d.consumer.group, Err: contextError(ctx)}
	}
}
