package waxwingwatermill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/waxwing-mq/waxwing/client"
)

// SubscriberOptions say how to read.
type SubscriberOptions struct {
	// Group makes subscribers share the messages of a topic, and keeps their position in the broker. Each topic has its
	// own consumer group, GROUP.TOPIC. Without a group, every subscription gets every message and may use a pattern.
	Group string
	// GroupSpec holds the settings of the groups that the subscriber creates. Its Topics are ignored. If it sets
	// Order or Filters and those of an existing group differ, subscribing fails with client.ErrExists.
	GroupSpec client.GroupSpec

	// Window is passed to [client.ConsumeOptions].
	Window int
	// From says where to start. Default: a new group at the earliest record, other subscriptions at the latest.
	From client.Start
	// NackDelay is the pause before a subscription without a group repeats a failed message. Default 1 s.
	NackDelay time.Duration
	// Logger reports missing records, and errors that end a subscription. Default: the default logger of package slog.
	Logger watermill.LoggerAdapter
}

// Subscriber is a [message.Subscriber] and a [message.SubscribeInitializer]. It is safe for concurrent use.
type Subscriber struct {
	client *client.Client
	opts   SubscriberOptions
	closed chan struct{}
	loops  sync.WaitGroup

	mu  sync.Mutex // makes sure that no loop starts after Close
	err error      // the first error from closing a reader; guarded by mu
}

// reader is a member of a group, or a subscription.
type reader interface {
	// deliverNext waits for a record, sends it to out and waits for the handler.
	deliverNext(ctx context.Context, out chan<- *message.Message) error
	Close() error
}

// NewSubscriber returns a subscriber that uses c.
func NewSubscriber(c *client.Client, opts SubscriberOptions) *Subscriber {
	opts.NackDelay = cmp.Or(opts.NackDelay, time.Second)
	if opts.Logger == nil {
		opts.Logger = watermill.NewSlogLogger(nil)
	}
	return &Subscriber{client: c, opts: opts, closed: make(chan struct{})}
}

// SubscribeInitialize creates the group and its topic if they are missing. Subscribe does that, too.
func (s *Subscriber) SubscribeInitialize(topic string) error {
	if s.opts.Group == "" {
		return nil
	}
	return s.ensureGroup(context.Background(), topic)
}

// Subscribe returns the messages of a topic, each after the one before it was settled. A handler may take as long as
// it needs. The channel closes when ctx ends, after Close, or after an error such as a lost right, which is logged.
func (s *Subscriber) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	open := s.openMember
	if s.opts.Group == "" {
		open = s.openSubscription
	}

	r, err := open(ctx, topic)
	if err != nil {
		return nil, err
	}

	out := make(chan *message.Message)
	started := s.start(ctx, func(ctx context.Context) { s.readLoop(ctx, topic, r, out) })
	if !started {
		return nil, errors.Join(fmt.Errorf("subscribe to %q: the subscriber is %w", topic, client.ErrClosed), r.Close())
	}
	return out, nil
}

// start runs loop with a context that also ends with Close. After Close it returns false.
func (s *Subscriber) start(ctx context.Context, loop func(context.Context)) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.isClosed() {
		return false
	}

	ctx, cancel := context.WithCancel(ctx)
	s.loops.Go(func() {
		defer cancel()
		loop(ctx)
	})

	s.loops.Go(func() {
		select {
		case <-s.closed:
			cancel()
		case <-ctx.Done():
		}
	})
	return true
}

func (s *Subscriber) readLoop(ctx context.Context, topic string, r reader, out chan<- *message.Message) {
	defer close(out)

	var err error
	for err == nil {
		err = r.deliverNext(ctx, out)
	}

	if ctx.Err() == nil {
		s.opts.Logger.Error("the subscription has ended", err, watermill.LogFields{"topic": topic})
	}

	err = r.Close()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.err = cmp.Or(s.err, err)
}

func (s *Subscriber) isClosed() bool {
	select {
	case <-s.closed:
		return true
	default:
		return false
	}
}

// Close ends all subscriptions and waits until their acknowledgements are durable. It does not close the client.
func (s *Subscriber) Close() error {
	s.mu.Lock()
	if !s.isClosed() {
		close(s.closed)
	}
	s.mu.Unlock()

	s.loops.Wait()
	return s.err // no loop runs any more
}
