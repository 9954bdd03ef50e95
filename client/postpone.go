package client

import (
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
)

// PostponeError makes Consume postpone the record of the handler that returns it. It may be wrapped. Use Postpone to
// make one.
type PostponeError struct {
	delay time.Duration
}

// Error names the delay.
func (e *PostponeError) Error() string { return fmt.Sprintf("postponed by %v", e.delay) }

// Unwrap returns nil, because a postponement has no underlying error.
func (e *PostponeError) Unwrap() error { return nil }

// Postpone returns the error with which a handler of Consume postpones its record, as Delivery.Postpone does. For a
// delay of more than a year it returns ErrOptions, so the delivery fails.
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
// For a delay of more than a year it returns ErrOptions, and the delivery is not settled.
func (d *Delivery) Postpone(delay time.Duration) error {
	if err := checkPostponeDelay(delay); err != nil {
		return err
	}

	d.postpone(delay)
	return nil
}

func (d *Delivery) postpone(delay time.Duration) {
	item := d.item(protocol.SettlePostpone)
	item.HasDelay = true
	item.DelayMs = uint64(max(delay.Milliseconds(), 0))
	d.settle(item, nil)
}

func checkPostponeDelay(delay time.Duration) error {
	if delay.Milliseconds() > protocol.PostponeMsMax {
		return fmt.Errorf("postpone: %w: the delay is %v; it must be at most a year", ErrOptions, delay)
	}
	return nil
}
