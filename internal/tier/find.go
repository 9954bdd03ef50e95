package tier

import (
	"context"
	"io"
)

const lookupsMax = 16 // at a time

// Find returns nil if this node's bucket has objects that the cluster has just written. It returns
// when ctx ends or the log is closed, even if a mount hangs.
func (l *Log) Find(ctx context.Context, names []string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(l.cache.ctx, cancel)()

	results := make(chan error, len(names)) // No lookup waits for a caller that has returned.

	for _, name := range names {
		select {
		case l.lookups <- struct{}{}:
		case <-ctx.Done():
			return context.Cause(ctx)
		}

		go func() { // It outlasts ctx only while the kernel holds it.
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
