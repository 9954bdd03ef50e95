package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

const (
	leaveTimeout     = 5 * time.Second // for the answers to the last acknowledgements of Consume
	interruptTimeout = time.Second     // for a handler whose context has ended
)

// Consume joins a group and calls fn for every record, one at a time. If fn returns nil, the record is acknowledged.
// After an error it is delivered again after the group's backoff, and Consume continues (ConsumeOptions.OnError). If
// that was its last delivery, the dead record keeps the text of the error. fn may take as long as it needs: the record
// stays with this member meanwhile. An acknowledgement that did not count is logged (Options.Logger).
//
// To stop, end ctx. The context of fn has the values of ctx, and ends ConsumeOptions.Grace later. If fn fails after the
// end of ctx, or ignores the end of its own context for a second, or Client.Close is called meanwhile, the record
// returns to the group and this delivery does not count. Neither do the records that fn never got.
//
// Consume returns with the error of ctx, with an error that ends the membership, or with nil after Client.Close. It
// first waits for fn, and then up to 5 s until its acknowledgements are durable.
func (c *Client) Consume(ctx context.Context, group string, o ConsumeOptions,
	fn func(context.Context, *Delivery) error) error {
	k, err := c.OpenConsumer(ctx, group, o)
	if err != nil {
		return err
	}
	defer k.leave()
	if o.OnError == nil {
		o.OnError = k.logFailure
	}
	working, stop := k.withGrace(ctx, cmp.Or(o.Grace, DefaultConsumeGrace))
	defer stop()
	for d, err := range k.Deliveries(ctx) {
		if err != nil {
			return err
		}
		switch err := k.handle(working, d, fn); {
		case err == nil:
		case ctx.Err() != nil: // the stop may be the cause
			d.Release()
		default:
			d.NackReason(err.Error())
			if err := o.OnError(d, err); err != nil {
				return withEnd(ctx, fmt.Errorf("%s: record %s/%d@%d: %w", k.where(), d.Topic, d.Partition, d.Offset, err))
			}
		}
	}
	return nil
}

func (k *Consumer) logFailure(d *Delivery, err error) error {
	cmp.Or(k.client.opts.Logger, slog.Default()).Warn("handler failed", "group", k.group, "topic", d.Topic,
		"partition", d.Partition, "offset", d.Offset, "attempt", d.Attempt, "error", err)
	return nil
}

// withGrace returns a context that ends later than ctx. If the handler still runs then, the member leaves without it:
// the process may soon be killed, and a lost connection would count as a failed delivery.
func (k *Consumer) withGrace(ctx context.Context, grace time.Duration) (_ context.Context, stop func()) {
	working, interrupt := context.WithCancel(context.WithoutCancel(ctx))
	return working, tick.Start(context.Background(), func(running context.Context) {
		select {
		case <-ctx.Done():
			tick.Pause(running, grace)
		case <-running.Done():
		}
		if interrupt(); tick.Pause(running, interruptTimeout) {
			k.leave()
		}
	})
}

// handle calls fn, and acknowledges the record if that succeeds.
func (k *Consumer) handle(ctx context.Context, d *Delivery, fn func(context.Context, *Delivery) error) error {
	stop := d.KeepAlive()
	defer stop()
	k.handling.Store(d)
	defer k.handling.Store(nil) // also after a panic, which is a failed delivery
	if err := fn(ctx, d); err != nil {
		return err
	}
	k.settle(d.resetCount, d.item(protocol.SettleAck), func(err error) {
		if errors.Is(err, ErrStaleDelivery) {
			k.client.log.Warn("acknowledged too late", "group", k.group, "topic", d.Topic, "partition", d.Partition,
				"offset", d.Offset, "attempt", d.Attempt)
		}
	})
	return nil
}

func (k *Consumer) leave() {
	ctx, cancel := context.WithTimeout(context.Background(), leaveTimeout)
	defer cancel()
	if err := k.closeWithin(ctx); err != nil {
		k.client.log.Warn("handled records may be delivered again", "error", err)
	}
}
