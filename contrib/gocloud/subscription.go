package waxwinggocloud

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"gocloud.dev/pubsub"
	"gocloud.dev/pubsub/batcher"
	"gocloud.dev/pubsub/driver"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
)

// SubscriptionOptions change how messages are received.
type SubscriptionOptions struct {
	// Window is passed to [client.ConsumeOptions].
	Window int
}

// receiveWait is how long package pubsub lets a driver wait for messages.
const receiveWait = time.Second

// OpenSubscription returns a member of a consumer group. The first Receive joins the group, which must exist by then.
func OpenSubscription(c *client.Client, group string, opts SubscriptionOptions) *pubsub.Subscription {
	return pubsub.NewSubscription(newSubscription(c, group, opts), &batcher.Options{MaxHandlers: 1}, nil)
}

type subscription struct {
	clientDriver
	group    string
	opts     SubscriptionOptions
	consumer atomic.Pointer[client.Consumer] // nil until the group is joined
	closed   atomic.Bool
}

func newSubscription(c *client.Client, group string, opts SubscriptionOptions) driver.Subscription {
	return &subscription{clientDriver: clientDriver{c}, group: group, opts: opts}
}

// join joins the group once. Close, or another join, can run at the same time.
func (s *subscription) join(ctx context.Context) error {
	if s.consumer.Load() != nil {
		return nil
	}

	consumer, err := s.client.OpenConsumer(ctx, s.group, client.ConsumeOptions{Window: s.opts.Window})
	if err != nil {
		return err
	}

	// If another join was faster, or Close has already looked for a consumer, nobody else would close this one.
	stored := s.consumer.CompareAndSwap(nil, consumer)
	if !stored || s.closed.Load() {
		return consumer.Close()
	}
	return nil
}

func (s *subscription) ReceiveBatch(ctx context.Context, n int) ([]*driver.Message, error) {
	if err := s.join(ctx); err != nil {
		return nil, err
	}

	deliveries, err := s.consumer.Load().Fetch(ctx, n, receiveWait)
	var messages []*driver.Message
	for _, d := range deliveries {
		messages = append(messages, messageOf(d))
	}
	return messages, err
}

// messageOf copies the body, because programs may change it.
func messageOf(d *client.Delivery) *driver.Message {
	metadata := make(map[string]string, len(d.Headers))
	for _, h := range slices.Backward(d.Headers) { // the first value of a name counts
		metadata[h.Name] = string(h.Value)
	}
	return &driver.Message{LoggableID: fmt.Sprintf("%s/%d/%d", d.Topic, d.Partition, d.Offset),
		Body: bytes.Clone(d.Body), Metadata: metadata, AckID: d, AsFunc: as(d)}
}

func (s *subscription) SendAcks(ctx context.Context, ids []driver.AckID) error {
	return s.settle(ctx, ids, (*client.Delivery).Ack)
}

func (s *subscription) SendNacks(ctx context.Context, ids []driver.AckID) error {
	return s.settle(ctx, ids, (*client.Delivery).Nack)
}

func (s *subscription) settle(ctx context.Context, ids []driver.AckID, how func(*client.Delivery)) error {
	for _, id := range ids {
		how(id.(*client.Delivery))
	}

	err := s.consumer.Load().Flush(ctx)
	if rejected, ok := errors.AsType[*client.RejectedError](err); ok && rejected.Code == protocol.CodeLimit {
		// The group has no room for a dead record, and delivers it again. An error would end the subscription for good.
		// The client has reported it as a LimitedEvent.
		return nil
	}
	return err
}

func (*subscription) CanNack() bool { return true }

// IsRetryable lets a subscription outlive an outage of the brokers. Any other error ends it permanently.
func (*subscription) IsRetryable(err error) bool { return client.Retryable(err) }

func (s *subscription) Close() error {
	s.closed.Store(true)
	if consumer := s.consumer.Load(); consumer != nil {
		return consumer.Close()
	}
	return nil
}
