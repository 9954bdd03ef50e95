package client

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"time"
)

// ErrHandlerTimeout is the cause with which the context of a handler ends after ConsumeOptions.Timeout. The error of
// the failed delivery matches it, too.
var ErrHandlerTimeout = errors.New("the handler has exceeded its time limit")

// callWithin runs the handler under its time limit, and calls finish with the outcome. If the handler ignores the end
// of its context, finish is called without waiting for it. callWithin still waits for both, so that stuck handlers
// cannot pile up.
func (w *workers) callWithin(ctx context.Context, d *Delivery, finish func(error)) {
	if w.timeout == 0 {
		finish(w.call(ctx, d))
		return
	}

	exceeded := fmt.Errorf("%w of %v (ConsumeOptions.Timeout)", ErrHandlerTimeout, w.timeout)
	ctx, cancel := context.WithTimeoutCause(ctx, w.timeout, exceeded)
	defer cancel()

	givenUp := make(chan struct{})
	giveUp := time.AfterFunc(max(w.timeout+interruptTimeout, w.timeout), func() { // The sum may overflow.
		defer close(givenUp)
		finish(fmt.Errorf("%w, and ignores the end of its context", exceeded))
	})
	defer giveUp.Stop()

	err := w.call(ctx, d)
	inTime := giveUp.Stop()
	if !inTime {
		<-givenUp
		return
	}

	if err != nil && errors.Is(context.Cause(ctx), exceeded) && !errors.Is(err, exceeded) {
		err = fmt.Errorf("%w: %w", exceeded, err)
	}
	finish(err)
}

// call runs the handler. A panic is logged with its record, and then continues.
func (w *workers) call(ctx context.Context, d *Delivery) error {
	defer func() {
		value := recover()
		if value != nil {
			w.loggerFor(d).Error("handler panicked", "panic", value, "stack", string(debug.Stack()))
			panic(value)
		}
	}()

	// The scope lets a Flush in the handler report just the records that this run has published.
	scope := newHandlerScope(ctx)
	defer scope.ended.Store(true)

	return w.fn(scope, d)
}
