// Package rpc sends requests through a client.Client. It lets the packages beside client use the client's connection
// and its retries, which the public API does not show.
package rpc

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
)

// CallerOf returns the Caller of a *client.Client. Package client sets it when the program starts, because this
// package cannot import that one.
var CallerOf func(client any) Caller

// ErrUnexpectedResponse means that the broker has broken the protocol.
var ErrUnexpectedResponse = errors.New("the broker sent a response that fits no request")

// Repeat says whether a request may be sent again when its outcome is unknown, as after a lost connection.
type Repeat bool

// The values of Repeat.
const (
	Again Repeat = true  // The request is a read or an idempotent change, so it is sent again.
	Once  Repeat = false // A repeat could act twice or give a wrong response, so the outcome is reported as unknown.
)

// Caller is a client's way to its cluster. It is safe for concurrent use.
type Caller interface {
	// Call sends a request and returns its response. It waits for a connection, and retries where that is safe. If ctx has
	// no deadline, the client's RequestTimeout applies. op and resource are for the texts of errors.
	Call(ctx context.Context, op, resource string, r Repeat, m protocol.Message) (protocol.Message, error)

	// Session waits for a connection as Call does. That connection stays open until Release, even if the client moves to a
	// new certificate.
	Session(ctx context.Context) (Session, error)

	// After returns the raft index that a read must include. For a local read, that is only what this client has seen.
	After(local bool) uint64

	// Signer returns the client's current certificate, with its key.
	Signer() *identity.Signer
}

// Session is one connection, for requests that belong together. It repeats no request.
type Session interface {
	// Welcome returns what the broker said when it accepted the connection. The caller must not change it.
	Welcome() *protocol.Welcome

	// Ask sends a request and waits for its response. A refusal is returned as an error.
	Ask(ctx context.Context, op string, m protocol.Message) (protocol.Message, error)

	// Send sends a request without waiting. done is called once, and must not block. It gets a refusal as a message.
	Send(m protocol.Message, done func(protocol.Message, error))

	// Release ends the use of the session.
	Release()
}

// Call is Caller.Call for a response of the type T.
func Call[T protocol.Message](ctx context.Context, c Caller, op, resource string, r Repeat,
	m protocol.Message) (T, error) {
	response, err := c.Call(ctx, op, resource, r, m)
	return expect[T](op, response, err)
}

// Change is Call for a request whose response is OK.
func Change(ctx context.Context, c Caller, op, resource string, r Repeat, m protocol.Message) error {
	_, err := Call[*protocol.OK](ctx, c, op, resource, r, m)
	return err
}

// Ask is Session.Ask for a response of the type T. The timeout applies if ctx has no deadline.
func Ask[T protocol.Message](ctx context.Context, s Session, op string, timeout time.Duration,
	m protocol.Message) (T, error) {
	ctx, cancel := WithDefaultTimeout(ctx, timeout)
	defer cancel()

	response, err := s.Ask(ctx, op, m)
	return expect[T](op, response, err)
}

func expect[T protocol.Message](op string, response protocol.Message, err error) (T, error) {
	typed, ok := response.(T)
	if err == nil && !ok {
		err = fmt.Errorf("%s: %w: %v", op, ErrUnexpectedResponse, response.Kind())
	}
	return typed, err
}

// Value returns the response of Call as a value.
func Value[T any](response *T, err error) (none T, _ error) {
	if err != nil {
		return none, err
	}
	return *response, nil
}

// WithDefaultTimeout limits a context that has no deadline. A negative d means no limit.
func WithDefaultTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok || d < 0 {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, d)
}

// Pages iterates over a list that is loaded a page at a time. load gets the zero cursor first, and advances it.
func Pages[T, Cursor any](load func(from *Cursor) (items []T, more bool, err error)) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		var from Cursor
		for {
			items, more, err := load(&from)
			if err != nil {
				var none T
				yield(none, err)
				return
			}

			for _, item := range items {
				if !yield(item, nil) {
					return
				}
			}

			if !more {
				return
			}
		}
	}
}
