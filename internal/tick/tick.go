package tick

import (
	"cmp"
	"context"
	"iter"
	"sync"
	"time"
)

// Start runs a loop on a goroutine of its own. stop ends the loop's context and waits until it has returned. It may be
// called more than once.
func Start(ctx context.Context, loop func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { loop(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}

// Every yields the time after each interval until ctx ends. When the loop's body takes longer than the interval, it
// misses ticks: they are not made up for.
func Every(ctx context.Context, interval time.Duration) iter.Seq[time.Time] {
	return func(yield func(time.Time) bool) {
		ticker := time.NewTicker(interval)
		defer ticker.Stop()

		for {
			select {
			case now := <-ticker.C:
				if ctx.Err() != nil || !yield(now) {
					return
				}
			case <-ctx.Done():
				return
			}
		}
	}
}

// Aligned is like Every, but yields whenever the clock reaches a multiple of the interval, so the first tick comes
// early. Use it for frequent checks that run for ever: loops with related intervals then wake an idle process together,
// and waking costs more than a check.
func Aligned(ctx context.Context, interval time.Duration) iter.Seq[time.Time] {
	return func(yield func(time.Time) bool) {
		timer := time.NewTimer(UntilMultiple(interval))
		defer timer.Stop()

		for {
			select {
			case now := <-timer.C:
				if ctx.Err() != nil || !yield(now) {
					return
				}

				// A timer may fire just before a wall clock that is being slewed. That must not give a second tick.
				next := UntilMultiple(interval)
				if next < interval/8 {
					next += interval
				}
				timer.Reset(next)
			case <-ctx.Done():
				return
			}
		}
	}
}

// UntilMultiple returns the time until the next tick of Aligned. It is positive, and at most the interval.
func UntilMultiple(interval time.Duration) time.Duration {
	now := time.Now()
	return interval - now.Sub(now.Truncate(interval))
}

// NowAndEvery is like Every, but also yields once at the start, even if ctx has ended.
func NowAndEvery(ctx context.Context, interval time.Duration) iter.Seq[time.Time] {
	return func(yield func(time.Time) bool) {
		if yield(time.Now()) {
			Every(ctx, interval)(yield)
		}
	}
}

// Pause waits for d. It returns false if ctx ends first.
func Pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// Wake signals a channel of capacity 1 without blocking. Signals that arrive before the receiver looks count as one.
func Wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Await receives from c, and gives up once the process has run for d. It waits in steps of a second, so a stopped
// process or a paused machine uses up only one step. Use it where a timeout is treated as a failure.
func Await[T any](c <-chan T, d time.Duration) (v T, ok bool) {
	for ; d > 0; d -= time.Second {
		select {
		case v = <-c:
			return v, true
		case <-time.After(min(d, time.Second)):
		}
	}
	return v, false
}

// WithTimeout is context.WithTimeoutCause, but counts time as Await does. A nil cause is context.DeadlineExceeded.
func WithTimeout(parent context.Context, d time.Duration, cause error) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(parent)
	go func() { // it ends with ctx
		Await(ctx.Done(), d)
		cancel(cmp.Or(cause, context.DeadlineExceeded))
	}()
	return ctx, func() { cancel(nil) }
}
