package offloader

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"sync"

	"github.com/waxwing-mq/waxwing/storage"
)

// forEachParallel calls work for up to n items at a time, and returns the first error. Damage affects only its own
// item, so it never stops the others. After n other errors in a row, but at least 4, the bucket is assumed to be down,
// and the remaining items are skipped. If ctx has ended, its cause is returned instead.
func forEachParallel[T any](ctx context.Context, n int, items iter.Seq[T], work func(T) error) (first error) {
	var running sync.WaitGroup
	var mu sync.Mutex
	slots := make(chan struct{}, n)
	failures := 0

	for item := range items {
		// Wait for a slot first, so that the check sees the result of the call that has freed it.
		slots <- struct{}{}
		mu.Lock()
		down := failures >= max(n, 4)
		mu.Unlock()

		if down || ctx.Err() != nil {
			break
		}

		running.Go(func() {
			defer func() { <-slots }()
			err := work(item)

			mu.Lock()
			defer mu.Unlock()

			first = cmp.Or(first, err)
			if err == nil {
				failures = 0
			} else if !errors.Is(err, storage.ErrCorrupt) {
				failures++
			}
		})
	}

	running.Wait()
	return cmp.Or(context.Cause(ctx), first)
}
