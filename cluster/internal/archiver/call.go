package archiver

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/internal/background"
	transfer "github.com/waxwing-mq/waxwing/internal/progress"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// Requests to S3 end with their context, and fail by themselves if they make no progress. A system call on a mount that
// hangs does neither.
const (
	stuckAfter   = 2 * time.Minute // a call fails after this long without progress
	abandonAfter = 2 * time.Second // a call is abandoned this long after its context has ended
	callsMax     = 16              // concurrent calls, including abandoned ones: each may hold a thread
)

var errStuck = fmt.Errorf("the bucket has not responded for %v", stuckAfter)

// detach runs work that uses the bucket, and returns soon after ctx ends, even if work hangs. So work must change
// nothing once ctx has ended, and the caller may use its results only if there is no error.
func (a *Archiver) detach(ctx context.Context, work func() error) error {
	select {
	case a.calls <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	done := make(chan error, 1)
	go func() { // leaks only while it hangs in a system call
		defer func() { <-a.calls }()
		done <- work()
	}()

	select {
	case err := <-done:
		return err
	case <-ctx.Done():
	}

	// Give work a moment to notice the cancellation, so that normally no goroutine is left behind.
	select {
	case err := <-done:
		return cmp.Or(context.Cause(ctx), err)
	case <-time.After(abandonAfter):
		return context.Cause(ctx)
	}
}

// startDetached is tick.Start for a loop that uses the bucket.
func (a *Archiver) startDetached(ctx context.Context, loop func(context.Context)) (stop func()) {
	return tick.Start(ctx, func(ctx context.Context) {
		_ = a.detach(ctx, func() error { loop(ctx); return nil }) // fails only when ctx ends
	})
}

// read is like detach, but gives up once no byte has moved for stuckAfter.
func (a *Archiver) read(ctx context.Context, work func(context.Context) error) error {
	ctx, cancel := transfer.WithTimeout(ctx, stuckAfter, errStuck)
	defer cancel()
	return a.detach(ctx, func() error { return work(ctx) })
}

// put stores an object. It gives up if the bucket takes no bytes for stuckAfter. task paces the upload, and may be nil.
func (a *Archiver) put(ctx context.Context, object *archive.Envelope, task *background.Task) error {
	ctx, cancel := transfer.WithTimeout(ctx, stuckAfter, errStuck)
	defer cancel()

	// The upload reaches the object only through this pointer, so that an abandoned call does not keep it in memory.
	var held atomic.Pointer[archive.Envelope]
	held.Store(object)
	defer held.Store(nil)

	name := object.Name
	body := readFunc(func(b []byte) (int, error) {
		object := held.Load()
		if object == nil || ctx.Err() != nil {
			return 0, cmp.Or(context.Cause(ctx), context.Canceled)
		}
		task.Yield()
		transfer.Note(ctx)
		return object.Read(b)
	})

	return a.detach(ctx, func() error { return a.Bucket.Put(ctx, name, body) })
}

type readFunc func([]byte) (int, error)

func (f readFunc) Read(b []byte) (int, error) { return f(b) }
