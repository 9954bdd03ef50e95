package readindex_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/cluster/internal/readindex"
)

// TestBatcher: a search begins after the call of everybody who gets its result; callers that come meanwhile share the
// next one.
func TestBatcher(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		finds := uint64(0)
		b := readindex.NewBatcher(func(context.Context) (readindex.Point, error) {
			finds++
			mine := finds
			time.Sleep(time.Second)
			return readindex.Point{Index: mine}, nil
		})

		var work sync.WaitGroup
		work.Go(func() { b.Run(ctx) })
		ask := func(want uint64) {
			work.Go(func() {
				if got, err := b.Get(ctx); got.Index != want || err != nil {
					t.Errorf("answer %d, %v; want %d", got.Index, err, want)
				}
			})
		}

		ask(1)
		synctest.Wait()
		for range 100 {
			ask(2)
		}

		time.Sleep(1500 * time.Millisecond)
		for range 100 {
			ask(3)
		}

		time.Sleep(3 * time.Second)
		cancel()
		work.Wait()
		if finds != 3 {
			t.Errorf("%d searches for 201 questions", finds)
		}
		if _, err := b.Get(t.Context()); !errors.Is(err, propose.ErrShutdown) {
			t.Errorf("after the end: %v", err)
		}
	})
}
