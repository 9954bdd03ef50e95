package waxwingcloudevents

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/cloudevents/sdk-go/v2/binding"
	cecontext "github.com/cloudevents/sdk-go/v2/context"

	"github.com/waxwing-mq/waxwing/client"
)

// Options say where events go, and where they come from.
type Options struct {
	// Topic gets the sent events, unless their context names another one; see [cecontext.WithTopic].
	Topic string
	// Group is the consumer group to receive from. It must exist. Leave it empty to only send.
	Group string

	// Window is passed to [client.ConsumeOptions]. It also limits how many events the SDK handles at once.
	Window int
}

// Protocol is a Sender, Receiver, Opener and Closer of the SDK. It is safe for concurrent use.
type Protocol struct {
	client   *client.Client
	topic    string
	consumer *client.Consumer // nil without a group

	endOnce sync.Once
	ended   chan struct{} // closed when receiving has ended
	err     error         // why receiving has ended; nil after Close
}

// Open returns a protocol that uses c, and joins the group if there is one.
func Open(ctx context.Context, c *client.Client, opts Options) (*Protocol, error) {
	p := &Protocol{client: c, topic: opts.Topic, ended: make(chan struct{})}
	if opts.Group == "" {
		return p, nil
	}

	var err error
	if p.consumer, err = c.OpenConsumer(ctx, opts.Group, client.ConsumeOptions{Window: opts.Window}); err != nil {
		return nil, err
	}
	return p, nil
}

// Send publishes a message, waits until it is durable, and finishes it. Errors are those of NewRecord and of
// [client.Client.Publish]. The SDK calls them all undelivered, but after [client.UnknownOutcomeError] the event may be
// stored.
func (p *Protocol) Send(ctx context.Context, m binding.Message, transformers ...binding.Transformer) error {
	r, err := NewRecord(ctx, m, transformers...)
	if err == nil {
		_, err = p.client.Publish(ctx, cmp.Or(cecontext.TopicFrom(ctx), p.topic), r)
	}
	return cmp.Or(err, m.Finish(err))
}

// Receive returns the next message, which the caller must finish. Nil or an ACK acknowledges it; after any other result
// the group delivers it again. When ctx ends, and after Close, the error is io.EOF.
//
// An error that ends the membership is returned once, and then io.EOF, because the SDK retries without a pause.
func (p *Protocol) Receive(ctx context.Context) (binding.Message, error) {
	if p.consumer == nil {
		return nil, p.end(fmt.Errorf("receive: %w: set Options.Group", client.ErrInvalid))
	}

	d, err := p.consumer.Next(ctx)
	switch {
	case err == nil:
		return newDelivery(ctx, d), nil
	case ctx.Err() != nil:
		return nil, io.EOF
	case errors.Is(err, client.ErrClosed):
		return nil, p.end(nil)
	}

	return nil, p.end(err)
}

// end marks receiving as ended, and keeps the first reason for OpenInbound. It returns the error for Receive: that
// reason at the first call, and otherwise io.EOF.
func (p *Protocol) end(reason error) (err error) {
	p.endOnce.Do(func() {
		p.err = reason
		err = reason
		close(p.ended)
	})
	return cmp.Or(err, io.EOF)
}

// OpenInbound waits until ctx or receiving ends. It lets the SDK's StartReceiver return the error that has ended the
// membership, such as a revoked permission.
func (p *Protocol) OpenInbound(ctx context.Context) error {
	select {
	case <-p.ended:
		return p.err
	case <-ctx.Done():
		return nil
	}
}

// Close leaves the group, like [client.Consumer.Close], whose time limit applies. It does not close the client.
func (p *Protocol) Close(context.Context) error {
	_ = p.end(nil)
	if p.consumer == nil {
		return nil
	}
	return p.consumer.Close()
}
