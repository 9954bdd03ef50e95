package client

import (
	"context"
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// postponeHoldMax is how long Consume keeps a record that the cluster cannot postpone. A released record returns at
// once, so without a pause its handler would run in a tight loop.
const postponeHoldMax = 5 * time.Second

// PostponeError makes Consume postpone the record of the handler that returns it. It may be wrapped. Use Postpone to
// make one.
type PostponeError struct {
	delay   time.Duration
	refusal error // set if Delivery.Postpone has failed
}

// Error names the delay, or says why the record cannot be postponed.
func (e *PostponeError) Error() string {
	if e.refusal != nil {
		return e.refusal.Error()
	}
	return fmt.Sprintf("postponed by %v", e.delay)
}

// Unwrap returns why Delivery.Postpone has failed, or nil.
func (e *PostponeError) Unwrap() error { return e.refusal }

// Postpone returns the error with which a handler of Consume postpones its record, as Delivery.Postpone does. For a
// delay of more than a year it returns ErrOptions, so the delivery fails.
//
// If the cluster cannot postpone records, ConsumeOptions.OnError gets that error. Consume keeps the record for the
// delay, but at most 5 s, and then releases it. That does not use up an attempt either.
func Postpone(delay time.Duration) error {
	if err := checkPostponeDelay(delay); err != nil {
		return err
	}
	return &PostponeError{delay: delay}
}

// Postpone returns the record to the group without using up an attempt, even the last one. After the delay, any member
// gets it with the same Attempt. With OrderKey, later records of its key wait for it. A negative delay counts as 0.
// Like Ack, Postpone does not wait for the broker.
//
// After an error the delivery is not settled. Errors: ErrOptions for a delay of more than a year; a *RejectedError with
// protocol.CodeUnsupported before cluster version 2. If a handler of Consume returns the latter, the record is treated
// as the function Postpone describes. If the program closes its Consumer instead, the delivery does not count.
func (d *Delivery) Postpone(delay time.Duration) error {
	if err := checkPostponeDelay(delay); err != nil {
		return err
	}

	if !d.canPostpone {
		d.consumer.mu.Lock()
		d.postponeRefused = true
		d.consumer.mu.Unlock()

		refusal := &RejectedError{Op: "postpone", Resource: d.consumer.group, Code: protocol.CodeUnsupported,
			Text: protocol.CannotPostpone}
		return &PostponeError{delay: delay, refusal: refusal}
	}

	item := d.item(protocol.SettlePostpone)
	item.HasDelay = true
	item.DelayMs = uint64(max(delay.Milliseconds(), 0))
	d.settle(item, nil)
	return nil
}

func checkPostponeDelay(delay time.Duration) error {
	if delay.Milliseconds() > protocol.PostponeMsMax {
		return fmt.Errorf("postpone: %w: the delay is %v; it must be at most a year", ErrOptions, delay)
	}
	return nil
}

// postpone postpones the record of a handler. If the cluster cannot do that, it reports the error, and releases the
// record after a pause. It returns an error only if OnError wants Consume to end.
func (w *workers) postpone(ctx context.Context, d *Delivery, delay time.Duration) error {
	refusal := d.Postpone(delay)
	if refusal == nil {
		return nil
	}

	defer d.Release()
	if err := w.report(ctx, d, refusal); err != nil {
		return err
	}

	tick.Pause(ctx, min(delay, postponeHoldMax))
	return nil
}
