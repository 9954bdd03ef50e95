package tier

import (
	"context"
	"io"
)

const lookupsMax = 16 // concurrent requests of Find

// Find returns nil if this node's bucket has all the named objects. The leader asks this about objects that it has just
// written, to prove that the nodes share one bucket. Find returns when ctx ends or the log is closed, even if a mount
// hangs.
func (l *Log) Find(ctx context.Context, names []string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(l.cache.ctx, cancel)()

	// The channel has room for all results, so that no lookup blocks after Find has returned.
	results := make(chan error, len(names))

	for _, name := range names {
		select {
		case l.lookups <- struct{}{}:
		case <-ctx.Done():
			return context.Cause(ctx)
		}

		// The goroutine outlasts ctx only if it hangs in a system call. It then keeps its slot, which bounds the leak.
		go func() {
			results <- l.lookUp(ctx, name)
			<-l.lookups
		}()
	}

	for range names {
		select {
		case err := <-results:
			if err != nil {
				return err
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}

	return nil
}

// lookUp reads the first byte of an object.
func (l *Log) lookUp(ctx context.Context, name string) error {
	if l.Store.Bucket == nil {
		return ErrNoBucket
	}

	body, err := l.Store.Bucket.Get(ctx, name, 0, 1)
	if err != nil {
		return err
	}
	defer body.Close()

	_, err = io.Copy(io.Discard, body) // This keeps the connection for the next request.
	return err
}
