package session

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
)

// TestPoolIsSharedFairly: identities that take all they can stay within the pool together and end up with equal shares,
// also one that comes when the others have filled it.
func TestPoolIsSharedFairly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size, unit = 64_000, 1000
		p := &pool{size: size}
		ctx, cancel := context.WithCancel(t.Context())
		var greedy sync.WaitGroup
		var budgets []*Budget

		for range 7 {
			b := &Budget{max: size, pool: p}
			budgets = append(budgets, b)
			greedy.Go(func() {
				for b.Acquire(ctx, unit) == nil {
				}
			})

			synctest.Wait()
			if b.used == 0 {
				t.Errorf("identity %d gets nothing at first", len(budgets))
			}
		}

		for range size / unit {
			for _, b := range budgets {
				b.Release(unit)
				synctest.Wait()
			}
		}

		for i, b := range budgets {
			if b.used < size/8-unit || b.used > size/8+unit {
				t.Errorf("identity %d of 7 holds %d of %d", i+1, b.used, size)
			}
		}

		cancel()
		greedy.Wait()
	})
}

// TestPoolBoundsAnyNumberOfIdentities: newcomers get a little each until the reserve is used up. Then they wait for
// another identity.
func TestPoolBoundsAnyNumberOfIdentities(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, last := &pool{size: 1000}, (*Budget)(nil)
		for range 1000 {
			if b := (&Budget{max: 1000, pool: p}); b.TryAcquire(10) {
				last = b
			}
		}

		if used := p.used.Load(); used != 1500 {
			t.Errorf("1,000 identities hold %d of 1000, want 1500", used)
		}

		done := make(chan error, 1)
		go func() { done <- (&Budget{max: 1000, pool: p}).Acquire(t.Context(), 10) }()
		synctest.Wait()
		if len(done) > 0 {
			t.Fatal("a full pool gave more")
		}

		last.Release(10)
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}
