package session

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Input makes a front end stop reading requests while the caller's identity uses too much memory, on all its
// connections together. Only the goroutine that reads requests may use it. An error means that the session has ended.
type Input struct {
	caller   *Caller
	room     chan struct{} // Signals that the identity has room for answers again.
	reserved int           // The bytes that are reserved for the current request.
	from     *Budget       // The budget in which they are reserved.
	share    Budget        // Limits what Acquire reserves for this connection, to half of the identity's budget.

	// notBefore is the earliest time for the next request after too many have failed. It is nil if there is no delay.
	notBefore atomic.Pointer[time.Time]
}

func newInput(c *Caller) Input {
	// Whoever is alone in a pool gets half of it.
	receiving := &c.Account.receiving
	alone := &pool{size: receiving.pool.mostFor(int64(receiving.max))}
	return Input{caller: c, room: make(chan struct{}, 1),
		share: Budget{max: math.MaxInt, pool: alone, waits: c.Node.Accounts.waits.receivingShare}}
}

// Reserve waits until a large request fits the identity's budget, and returns how long that took. Call it before
// memory is allocated for the request.
func (in *Input) Reserve(bytes int) (waited time.Duration, err error) {
	in.from = in.receiving()
	in.reserved, waited, err = in.acquire(in.caller.ctx, in.from, bytes)
	return waited, err
}

// Acquire is Reserve for a front end that reads several requests at once. Any goroutine may call it. keep(n) lowers the
// reservation to n bytes, so keep(0) ends it.
func (in *Input) Acquire(ctx context.Context, bytes int) (keep func(bytes int), err error) {
	shared := bytes
	if !in.share.TryAcquire(shared) {
		if err := in.share.Acquire(ctx, shared); err != nil {
			return nil, err
		}
	}

	budget := in.receiving()
	reserved, _, err := in.acquire(ctx, budget, bytes)
	if err != nil {
		in.share.Release(shared)
		return nil, err
	}

	return func(bytes int) {
		if bytes < reserved {
			budget.Release(reserved - bytes)
			reserved = bytes
		}
		if bytes < shared {
			in.share.Release(shared - bytes)
			shared = bytes
		}
	}, nil
}

// receiving returns the budget for a large request. It asks the policy each time, because the rights can change during
// a connection.
func (in *Input) receiving() *Budget {
	if !in.caller.Subject().HasAnyRight() {
		return &in.caller.Node.Accounts.unprivileged
	}
	return &in.caller.Account.receiving
}

// AcquireDecoded is Acquire for the memory that a request or its answer needs beyond its bytes. It has a budget of its
// own. It may be called while a reservation of Acquire is held, but not the other way round.
func (in *Input) AcquireDecoded(ctx context.Context, bytes int) (release func(), err error) {
	reserved, _, err := in.acquire(ctx, &in.caller.Account.decoded, bytes)
	return func() { in.caller.Account.decoded.Release(reserved) }, err
}

// Open counts the memory that a request takes before it is handled, until release is called. It never waits, because
// the memory is in use already. Any goroutine may call it.
func (in *Input) Open(bytes int) (release func(), fail *apierror.Error) {
	c := in.caller
	bytes = min(bytes, c.Account.requests.max)
	if !c.Account.requests.TryAcquire(bytes) {
		fail = noMemory(c, "open requests").WithLimit("in_flight_bytes")
		c.Node.Metrics.Failed(fail)
		return nil, fail
	}
	return func() { c.Account.requests.Release(bytes) }, nil
}

// ErrLargeWithoutRight refuses a request that exceeds the budget which all identities without a right share.
var ErrLargeWithoutRight = apierror.Rejected(protocol.CodeDenied,
	"this identity has no permission in the policy, so it may not send large requests; see 'waxwing whoami'")

// acquire waits for bytes in a budget. A request that is larger than the budget reserves all of it, unless its identity
// has no right.
func (in *Input) acquire(ctx context.Context, budget *Budget, bytes int) (reserved int, waited time.Duration,
	err error) {
	c := in.caller
	if budget == &c.Node.Accounts.unprivileged && bytes > budget.max {
		return 0, 0, ErrLargeWithoutRight
	}

	bytes = min(bytes, budget.max)
	if !budget.TryAcquire(bytes) {
		c.Node.Metrics.Limits.WithLabelValues("in_flight_bytes").Inc()
		began := time.Now()
		if err := budget.Acquire(ctx, bytes); err != nil {
			return 0, 0, err
		}
		waited = time.Since(began)
	}

	return bytes, waited, nil
}

// Release undoes Reserve. It must come before the next Reserve, and before the session is finished.
func (in *Input) Release() {
	if in.reserved > 0 {
		in.from.Release(in.reserved)
		in.reserved = 0
	}
}

// AwaitRoom calls AwaitTurn, and then waits while the client, or all clients of its identity, have too many bytes left
// to read. Call it before a request is decoded.
func (in *Input) AwaitRoom() error {
	c := in.caller
	in.AwaitTurn(c.ctx)
	for c.ctx.Err() == nil {
		if c.Unsent.hasRoomForAnswers() {
			return nil
		}
		select {
		case <-in.room:
		case <-c.ctx.Done():
		}
	}

	return context.Cause(c.ctx)
}
