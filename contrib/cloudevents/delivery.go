package waxwingcloudevents

import (
	"context"

	"github.com/cloudevents/sdk-go/v2/protocol"

	"github.com/waxwing-mq/waxwing/client"
)

type deliveryKey struct{}

// FromContext returns the record of a received event. Unlike the event's source, its publisher is verified. Pass the
// context of the receiver function. For other contexts the result is nil.
func FromContext(ctx context.Context) *client.Delivery {
	d, _ := ctx.Value(deliveryKey{}).(*client.Delivery)
	return d
}

// delivery is a message from a consumer group. Its lease is extended until Finish.
type delivery struct {
	*Message
	ctx           context.Context // for binding.MessageContext
	stopKeepAlive func()
}

func newDelivery(ctx context.Context, d *client.Delivery) *delivery {
	return &delivery{NewMessage(d.Record), context.WithValue(ctx, deliveryKey{}, d), d.KeepAlive()}
}

func (d *delivery) Context() context.Context { return d.ctx }

func (d *delivery) Finish(result error) error {
	d.stopKeepAlive()
	if protocol.IsACK(result) {
		FromContext(d.ctx).Ack()
	} else {
		FromContext(d.ctx).NackWith(client.NackOptions{Reason: result.Error()})
	}
	return nil
}
