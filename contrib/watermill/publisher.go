package waxwingwatermill

import (
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/waxwing-mq/waxwing/client"
)

// PublisherOptions change how messages are published.
type PublisherOptions struct {
	// Key returns the key of a message, which chooses its partition. Default: records have no key.
	Key func(topic string, m *message.Message) []byte
}

// Publisher is a [message.Publisher]. It is safe for concurrent use.
type Publisher struct {
	client *client.Client
	opts   PublisherOptions
	closed atomic.Bool
}

// NewPublisher returns a publisher that uses c.
func NewPublisher(c *client.Client, opts PublisherOptions) *Publisher {
	return &Publisher{client: c, opts: opts}
}

// Publish sends the messages together and waits until they are durable. The context of each message limits its wait.
// If one fails, the others can still be stored. The error names each failed message and wraps the client's error.
func (p *Publisher) Publish(topic string, messages ...*message.Message) error {
	if p.closed.Load() {
		return fmt.Errorf("publish to %q: the publisher is %w", topic, client.ErrClosed)
	}

	futures := make([]*client.Future, len(messages))
	for i, m := range messages {
		r := recordOf(m)
		if p.opts.Key != nil {
			r.Key = p.opts.Key(topic, m)
		}
		futures[i] = p.client.PublishAsync(m.Context(), topic, r)
	}

	var errs []error
	for i, m := range messages {
		if _, err := futures[i].Wait(m.Context()); err != nil {
			errs = append(errs, fmt.Errorf("message %s: %w", m.UUID, err))
		}
	}
	return errors.Join(errs...)
}

// Close refuses further messages. It does not close the client.
func (p *Publisher) Close() error {
	p.closed.Store(true)
	return nil
}
