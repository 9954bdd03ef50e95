package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
)

// repeat says what a lost connection means for a request that was sent.
type repeat bool

const (
	again repeat = true  // a read, or a change that may be made twice: ask again
	once  repeat = false // a repeat could give a wrong answer, so the outcome is unknown
)

// call sends a request and returns its answer, waiting for a connection if there is none and retrying where that is
// safe. op and resource are for error texts.
func call[T protocol.Message](ctx context.Context, c *Client, op, resource string, r repeat,
	m protocol.Message) (T, error) {
	var none T
	ctx, cancel := c.bounded(ctx)
	defer cancel()

	answer, err := c.callLoop(ctx, op, resource, r, m)
	if err != nil {
		return none, err
	}

	t, ok := answer.(T)
	if !ok {
		return none, fmt.Errorf("%s: %w: %v", where(op, resource), errUnwelcome, answer.Kind())
	}
	return t, nil
}

// value returns the answer of call as a value.
func value[T any](answer *T, err error) (none T, _ error) {
	if err != nil {
		return none, err
	}
	return *answer, nil
}

// change is call for a request whose answer is OK.
func (c *Client) change(ctx context.Context, op, resource string, r repeat, m protocol.Message) error {
	_, err := call[*protocol.OK](ctx, c, op, resource, r, m)
	return err
}

// callLoop is call's loop over attempts.
func (c *Client) callLoop(ctx context.Context, op, resource string, r repeat,
	m protocol.Message) (protocol.Message, error) {
	var wait backoff
	var last error // the broker's answer to the previous attempt
	for {
		s, err := c.session(ctx)
		if err != nil {
			return nil, errors.Join(last, fmt.Errorf("%s: %w", where(op, resource), err))
		}
		if q, ok := m.(*protocol.Request); ok {
			q.TimeoutMs = timeLeft(ctx)
		}

		answer, err := s.ask(ctx, m)
		if err != nil {
			if r == again && errors.Is(err, errLostRequest) && sleep(ctx, wait.next()) == nil {
				continue
			}
			return nil, errors.Join(last, lostAnswer(op, resource, r, withEnd(ctx, err)))
		}

		e, failed := answer.(*protocol.Error)
		if !failed {
			return answer, nil
		}

		err = translate(op, resource, s.welcome.Identity, e)
		if e.Outcome == protocol.OutcomeUnknown && r == once || !retryable(e) &&
			e.Outcome != protocol.OutcomeUnknown {
			return nil, err
		}
		if sleep(ctx, wait.next()) != nil {
			return nil, errors.Join(err, ended(ctx))
		}
		last = err
	}
}

// lostAnswer returns the error for a missing answer.
func lostAnswer(op, resource string, r repeat, err error) error {
	if r == once {
		return &UnknownOutcomeError{Op: op, Resource: resource, Err: err}
	}
	return fmt.Errorf("%s: %w", where(op, resource), err)
}

// ask sends one request over this session and waits for its answer.
func (s *session) ask(ctx context.Context, m protocol.Message) (protocol.Message, error) {
	type result struct {
		m   protocol.Message
		err error
	}

	answer := make(chan result, 1)
	s.send(m, func(m protocol.Message, err error) { answer <- result{m, err} })
	select {
	case r := <-answer:
		return r.m, r.err
	case <-ctx.Done():
		return nil, ended(ctx)
	}
}

// when converts a protocol timestamp.
func when(ms int64) time.Time { return codec.TimeOf(ms) }
