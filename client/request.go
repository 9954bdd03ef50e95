package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
)

// repeat says whether a request may be sent again when its outcome is unknown, as after a lost connection.
type repeat bool

const (
	again repeat = true  // the request is a read or an idempotent change, so send it again
	once  repeat = false // a repeat could act twice or give a wrong answer, so report an unknown outcome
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
		return none, fmt.Errorf("%s: %w: %v", describeOp(op, resource), errUnexpectedAnswer, answer.Kind())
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

// callLoop sends a request until it gets an answer, a final error, or ctx ends. It pauses between the attempts.
func (c *Client) callLoop(ctx context.Context, op, resource string, mode repeat,
	m protocol.Message) (protocol.Message, error) {
	var wait backoff
	var last error // the broker's error for the previous attempt, which explains a later timeout
	for {
		s, err := c.session(ctx)
		if err != nil {
			return nil, errors.Join(last, fmt.Errorf("%s: %w", describeOp(op, resource), err))
		}

		// The broker waits for a responder only as long as the caller does, and that time shrinks with each attempt.
		if request, ok := m.(*protocol.Request); ok {
			request.TimeoutMs = timeLeft(ctx)
		}

		answer, err := s.ask(ctx, m)
		if err != nil {
			// The connection or ctx has ended, and the broker may have carried out the request. Only a lost connection
			// (errLostRequest) is worth another attempt.
			if mode == again && errors.Is(err, errLostRequest) && sleep(ctx, wait.next()) == nil {
				continue
			}
			return nil, errors.Join(last, lostAnswer(op, resource, mode, withContextError(ctx, err)))
		}

		failure, failed := answer.(*protocol.Error)
		if !failed {
			return answer, nil
		}

		err = translate(op, resource, s.welcome.Identity, failure)

		// A request that was definitely rejected is always safe to repeat, if that can help. One that may have been
		// carried out is repeated only if doing it twice is harmless.
		tryAgain := retryable(failure)
		if failure.Outcome == protocol.OutcomeUnknown {
			tryAgain = mode == again
		}
		if !tryAgain {
			return nil, err
		}

		if sleep(ctx, wait.next()) != nil {
			return nil, errors.Join(err, contextError(ctx))
		}
		last = err
	}
}

// lostAnswer returns the error for a missing answer.
func lostAnswer(op, resource string, r repeat, err error) error {
	if r == once {
		return &UnknownOutcomeError{Op: op, Resource: resource, Err: err}
	}
	return fmt.Errorf("%s: %w", describeOp(op, resource), err)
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
		return nil, contextError(ctx)
	}
}

// timeOf converts a timestamp of the protocol, in Unix milliseconds.
func timeOf(ms int64) time.Time { return codec.TimeOf(ms) }
