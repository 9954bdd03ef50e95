package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
)

// leaveTimeout is how long Consume waits for the answers to its last acknowledgements.
const leaveTimeout = 5 * time.Second

// Consume joins a group and calls fn for every record, one at a time. If fn returns nil, the record is acknowledged.
// After an error it is delivered again after the group's backoff, and Consume returns the error; set
// ConsumeOptions.OnError to continue instead. fn may take as long as it needs: the record stays with this member
// meanwhile. An acknowledgement that did not count is logged (Options.Logger).
//
// Consume also returns with the error of ctx, with an error that ends the membership, or with nil after Client.Close.
// It first waits up to 5 s until its acknowledgements are durable. Records that fn never got do not count as delivered.
func (c *Client) Consume(ctx context.Context, group string, o ConsumeOptions,
	fn func(context.Context, *Delivery) error) error {
	k, err := c.OpenConsumer(ctx, group, o)
	if err != nil {
		return err
	}
	defer k.leave()
	for d, err := range k.Deliveries(ctx) {
		if err != nil {
			return err
		}
		if err = k.handle(ctx, d, fn); err != nil && o.OnError != nil {
			err = o.OnError(d, err)
		}
		if err != nil {
			return withEnd(ctx, fmt.Errorf("%s: record %s/%d@%d: %w", k.where(), d.Topic, d.Partition, d.Offset, err))
		}
	}
	return nil
}

// handle calls fn and settles the record.
func (k *Consumer) handle(ctx context.Context, d *Delivery, fn func(context.Context, *Delivery) error) error {
	stop := d.KeepAlive()
	defer stop()
	if err := fn(ctx, d); err != nil {
		d.Nack()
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
