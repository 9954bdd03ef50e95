package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/client/internal/rpc"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
)

// callLoop sends a request until it gets an answer, a final error, or ctx ends. It pauses between the attempts.
func (c *Client) callLoop(ctx context.Context, op, resource string, mode rpc.Repeat,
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
			if mode == rpc.Again && errors.Is(err, errLostRequest) && sleep(ctx, wait.next()) == nil {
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
			tryAgain = mode == rpc.Again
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
func lostAnswer(op, resource string, r rpc.Repeat, err error) error {
	if r == rpc.Once {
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
