package waxwingwatermill

import (
	"context"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/waxwing-mq/waxwing/client"
)

// subscription reads without a group. It repeats failed messages itself.
type subscription struct {
	*client.Subscription
	nackDelay time.Duration
}

func (s *Subscriber) openSubscription(ctx context.Context, topic string) (reader, error) {
	onEvent := func(e client.Event) {
		if err, ok := e.(error); ok {
			s.opts.Logger.Error("the subscription misses records", err, watermill.LogFields{"topic": topic})
		}
	}
	sub, err := s.client.Subscribe(ctx,
		client.SubscribeOptions{Topics: []string{topic}, From: s.opts.From, OnEvent: onEvent})
	return subscription{sub, s.opts.NackDelay}, err
}

func (s subscription) deliverNext(ctx context.Context, out chan<- *message.Message) error {
	r, err := s.Next(ctx)
	if err != nil {
		return err
	}

	for !deliver(ctx, r, out) {
		select {
		case <-time.After(s.nackDelay):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
