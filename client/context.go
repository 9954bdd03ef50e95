package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/waxwing-mq/waxwing/client/internal/rpc"
)

// bounded applies Options.RequestTimeout to a context without a deadline.
func (c *Client) bounded(ctx context.Context) (context.Context, context.CancelFunc) {
	return rpc.WithDefaultTimeout(ctx, c.opts.RequestTimeout)
}

// contextError returns nil until ctx ends. Then it returns an error that matches the error and the cause of ctx, and
// ErrTimeout after a deadline. A cause that matches io.EOF is only quoted, because that error means the end of a
// subscription.
func contextError(ctx context.Context) error {
	err := ctx.Err()
	if err == nil {
		return nil
	}
	if err == context.DeadlineExceeded {
		err = fmt.Errorf("%w: %w", ErrTimeout, err)
	}

	switch cause := context.Cause(ctx); {
	case cause == ctx.Err():
		return err
	case errors.Is(cause, io.EOF):
		return fmt.Errorf("%w: %v", err, cause)
	default:
		return fmt.Errorf("%w: %w", err, cause)
	}
}

// withContextError makes the error of a call also match contextError, if ctx has ended. A nil error stays nil.
func withContextError(ctx context.Context, err error) error {
	end := contextError(ctx)
	if err == nil || end == nil {
		return err
	}

	cause := context.Cause(ctx)
	matchesContext := errors.Is(err, ctx.Err()) && (errors.Is(err, cause) || errors.Is(cause, io.EOF))
	lacksTimeout := errors.Is(end, ErrTimeout) && !errors.Is(err, ErrTimeout)
	if matchesContext && !lacksTimeout {
		return err
	}
	return fmt.Errorf("%w (%w)", err, end)
}

// checkContext refuses a call whose context has ended before it began.
func checkContext(ctx context.Context, op, resource string) error {
	if ctx.Err() == nil {
		return nil
	}
	return fmt.Errorf("%s: not sent: %w", describeOp(op, resource), contextError(ctx))
}

// sleep waits for d or the end of ctx.
func sleep(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// attemptTimeMin is the minimum time for one attempt, if the deadline allows it.
const attemptTimeMin = 2 * time.Second

// splitDeadline returns the context for the first of n attempts, with an equal share of the time until the deadline of
// ctx. So a server that accepts connections and stays silent does not use up the time of the others.
func splitDeadline(ctx context.Context, n int) (context.Context, context.CancelFunc) {
	end, ok := ctx.Deadline()
	if !ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, max(time.Until(end)/time.Duration(n), attemptTimeMin))
}
