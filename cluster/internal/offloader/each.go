package offloader

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"sync"

	"github.com/waxwing-mq/waxwing/storage"
)

// each calls work for up to n items at a time, and returns the first error. Damage stops no other item. After n other
// errors in a row the bucket is taken to be down, and the rest is left out.
func each[T any](ctx context.Context, n int, items iter.Seq[T], work func(T) error) (first error) {
	var running sync.WaitGroup
	var mu sync.Mutex
	slots := make(chan struct{}, n)
	failures := 0
	for item := range items {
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
