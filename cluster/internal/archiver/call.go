package archiver

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/internal/archive"
	"github.com/waxwing-mq/waxwing/internal/background"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// Requests to S3 end with their context, and fail by themselves if they make no progress. A system call on a mount that
// hangs does neither.
const (
	stuckAfter = 2 * time.Minute // without progress
	leaveAfter = 2 * time.Second // since its context ended, a call is left behind
	callsMax   = 16              // including those: each may hold a thread
)

var errStuck = fmt.Errorf("the bucket has not answered for %v", stuckAfter)

// detach runs work that uses the bucket, and returns soon after ctx ends even if that does not. Work must therefore
// change nothing once ctx has ended, and the caller may use its results only if there is no error.
func (a *Archiver) detach(ctx context.Context, work func() error) error {
	select {
	case a.calls <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	done := make(chan error, 1)
	go func() { // leaks only while the kernel holds it
		defer func() { <-a.calls }()
		done <- work()
	}()

	select {
	case err := <-done:
		return err
	case <-ctx.Done():
	}

	select {
	case err := <-done:
		return cmp.Or(context.Cause(ctx), err)
	case <-time.After(leaveAfter):
		return context.Cause(ctx)
	}
}

// startDetached is tick.Start for a loop that uses the bucket.
func (a *Archiver) startDetached(ctx context.Context, loop func(context.Context)) (stop func()) {
	return tick.Start(ctx, func(ctx context.Context) {
		_ = a.detach(ctx, func() error { loop(ctx); return nil }) // fails only when ctx ends
	})
}

// read is detach for a few requests, which must be answered within stuckAfter.
func (a *Archiver) read(ctx context.Context, work func(context.Context) error) error {
	ctx, cancel := context.WithTimeoutCause(ctx, stuckAfter, errStuck)
	defer cancel()
	return a.detach(ctx, func() error { return work(ctx) })
}

// put stores an object, and gives up when the bucket stops reading it. task paces that, and may be nil.
func (a *Archiver) put(ctx context.Context, object *archive.Sealed, task *background.Task) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	stuck := time.AfterFunc(stuckAfter, func() { cancel(errStuck) })
	defer stuck.Stop()

	var held atomic.Pointer[archive.Sealed] // a call that is left behind must not keep the object's memory
	held.Store(object)
	defer held.Store(nil)

	name, body := object.Name, readFunc(func(b []byte) (int, error) {
		object := held.Load()
		if object == nil || ctx.Err() != nil {
			return 0, cmp.Or(context.Cause(ctx), context.Canceled)
		}
		task.Yield()
		stuck.Reset(stuckAfter)
		return object.Read(b)
	})

	return a.detach(ctx, func() error { return a.Bucket.Put(ctx, name, body) })
}

type readFunc func([]byte) (int, error)

func (f readFunc) Read(b []byte) (int, error) { return f(b) }
