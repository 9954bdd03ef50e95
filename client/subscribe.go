package client

import (
	"context"
	"errors"
	"fmt"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Defaults of SubscribeOptions.
const (
	DefaultSubscribeBytes   = 4 << 20
	DefaultSubscribeRecords = 1 << 17
)

// SubscribeOptions say what to read. Topics is required.
type SubscribeOptions struct {
	// Topics are up to 64 names or patterns: '*' is one segment, '>' one or more at the end. A missing topic is created
	// if the policy says so; otherwise the error is ErrNotFound. A pattern also matches topics that are created later,
	// from their first record.
	Topics []string
	// From says where to start. Default: Latest.
	From Start
	// Partition, if set, reads only this partition of the topics.
	Partition *uint32
	// StopAtEnd ends the subscription after all records that existed at its start; later records are not delivered.
	StopAtEnd bool
	// Local takes the start, and the end for StopAtEnd, from the state of the connected node; see Topics.Local. By
	// default, Latest and the end come after every record acknowledged to any client before the call.
	Local bool
	// WindowBytes and WindowRecords bound what the broker sends ahead of the program,
	// and so the memory of a slow reader. Default 4 MiB and 131,072 records. One
	// batch is always sent, whatever its size.
	WindowBytes   int
	WindowRecords int
	// OnEvent is called for gaps, for topics that are created or deleted, and for reconnects. Next calls it, in order with
	// the messages. If it is nil, Next returns *GapEvent, *RecreatedEvent, *TopicDeniedEvent and *LimitedEvent as errors,
	// so that missing records are never silent; the next call of Next continues after them.
	OnEvent func(Event)
}

// Subscribe opens a subscription and waits until the broker has accepted it; ctx limits only that wait. The
// subscription lives until Close or, with StopAtEnd, until all is read. After a lost connection it continues after the
// last record received, without loss or repetition. The exceptions are reported: see GapEvent and RecreatedEvent.
//
// Errors: *DeniedError, ErrNotFound, *RejectedError, or as Dial.
func (c *Client) Subscribe(ctx context.Context, opts SubscribeOptions) (*Subscription, error) {
	opts, err := opts.withDefaults()
	if err != nil {
		return nil, err
	}

	sub := newSubscription(c, opts)
	if err := checkContext(ctx, "subscribe", sub.resource()); err != nil {
		return nil, err
	}

	s, err := c.register(sub, &sub.id)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", sub.describe(), err)
	}
	if s != nil { // otherwise Client.attach does this after the reconnect
		sub.resume(s)
	}
	if err := sub.awaitOpen(ctx); err != nil {
		return nil, err
	}
	return sub, nil
}

// SubscribeFunc calls fn for every message, one at a time, until fn returns an error, ctx ends, or (with StopAtEnd) all
// is read. It returns the error of fn or of ctx, or nil at the end and after Client.Close. It also stops at any error
// of Subscribe or Subscription.Next; without SubscribeOptions.OnEvent, that includes a *GapEvent.
func (c *Client) SubscribeFunc(ctx context.Context, opts SubscribeOptions, fn func(*Message) error) error {
	sub, err := c.Subscribe(ctx, opts)
	if err != nil {
		return err
	}
	defer sub.Close()

	for m, err := range sub.Messages(ctx) {
		if err != nil {
			return err
		}
		if err := fn(m); err != nil {
			return err
		}
	}

	return nil
}

func (o SubscribeOptions) withDefaults() (SubscribeOptions, error) {
	if len(o.Topics) == 0 {
		return o, errors.New("subscribe: no topics; set Topics to at least one name or pattern")
	}

	for _, t := range o.Topics {
		if _, err := topic.ParsePattern(t); err != nil {
			return o, &RejectedError{Op: "subscribe", Resource: t, Code: protocol.CodeInvalid, Text: err.Error()}
		}
	}

	setDefault(&o.WindowBytes, DefaultSubscribeBytes)
	setDefault(&o.WindowRecords, DefaultSubscribeRecords)
	if o.WindowBytes < 0 || o.WindowRecords < 0 {
		return o, errors.New("subscribe: WindowBytes and WindowRecords may not be negative; leave them 0 for the default")
	}
	return o, nil
}

// awaitOpen waits for the broker's first SUBSCRIBED or its refusal.
func (s *Subscription) awaitOpen(ctx context.Context) error {
	ctx, cancel := s.client.bounded(ctx)
	defer cancel()

	select {
	case <-s.opened:
	case <-ctx.Done():
		s.mu.Lock()
		err := errors.Join(s.refused, fmt.Errorf("%s: %w", s.describe(), contextError(ctx)))
		s.mu.Unlock()
		s.abort(err)
		return err
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	// The subscription was opened. If it has ended since, Next returns its records first, and then the error.
	if s.running {
		return nil
	}
	return s.err
}
