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

// stuckAllowed is how many handlers may ignore their time limit before Consume ends, if Concurrency is not larger.
const stuckAllowed = 100

// callWithin runs the handler under its time limit. A handler that ignores the end of its context is left behind,
// because nothing can end a goroutine.
func (w *workers) callWithin(ctx context.Context, d *Delivery) error {
	if w.timeout == 0 {
		return w.call(ctx, d)
	}

	exceeded := fmt.Errorf("%w of %v (ConsumeOptions.Timeout)", ErrHandlerTimeout, w.timeout)
	ctx, cancel := context.WithTimeoutCause(ctx, w.timeout, exceeded)
	defer cancel()

	results := make(chan handlerResult)
	givenUp := make(chan struct{})
	go w.callApart(ctx, d, results, givenUp)

	var result handlerResult
	select {
	case result = <-results:
	case <-time.After(max(w.timeout+interruptTimeout, w.timeout)): // The sum may overflow.
		w.stuck.Add(1)
		close(givenUp)
		return fmt.Errorf("%w, and ignores the end of its context; make it return when the context ends", exceeded)
	}

	result.continuePanic()
	switch {
	case !errors.Is(context.Cause(ctx), exceeded), errors.Is(result.err, exceeded):
		return result.err
	case result.err == nil: // The handler may have given up at the limit.
		return exceeded
	}
	return fmt.Errorf("%w: %w", exceeded, result.err)
}

// handlerResult is how a handler has ended in a goroutine of its own.
type handlerResult struct {
	err   error
	panic any
}

func (r handlerResult) continuePanic() {
	if r.panic != nil {
		panic(r.panic)
	}
}

var errGoexit = errors.New("the handler has called runtime.Goexit, as t.Fatal does; return an error instead")

// callApart runs the handler, and passes the result to its worker, unless that has given up.
func (w *workers) callApart(ctx context.Context, d *Delivery, results chan<- handlerResult, givenUp <-chan struct{}) {
	result := handlerResult{err: errGoexit}
	defer func() {
		result.panic = recover()
		select {
		case results <- result:
		case <-givenUp:
			w.stuck.Add(-1)
			result.continuePanic()
		}
	}()

	result.err = w.call(ctx, d)
}

// checkStuck returns an error if so many handlers were left behind that they would use up the process.
func (w *workers) checkStuck() error {
	stuck := int(w.stuck.Load())
	if stuck <= w.stuckMax {
		return nil
	}
	return fmt.Errorf("%s: %w, and %d of its runs have not returned; make it stop when its context ends", w.describe(),
		ErrHandlerTimeout, stuck)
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

	return w.fn(ctx, d)
}
