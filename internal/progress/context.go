package progress

import (
	"context"
	"time"
)

type noteKey struct{}

// WithTimeout is context.WithTimeoutCause, but the timeout starts again with each Note on the context or on one that is
// derived from it.
func WithTimeout(parent context.Context, d time.Duration, cause error) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(parent)
	timer := time.AfterFunc(d, func() { cancel(cause) })
	note := func() {
		if ctx.Err() == nil {
			timer.Reset(d)
			Note(parent)
		}
	}

	return context.WithValue(ctx, noteKey{}, note), func() {
		cancel(nil)
		timer.Stop()
	}
}

// Note reports that the operation of ctx has made progress. It does nothing if ctx has no timeout of this package. Any
// goroutine may call it.
func Note(ctx context.Context) {
	if note, ok := ctx.Value(noteKey{}).(func()); ok {
		note()
	}
}
