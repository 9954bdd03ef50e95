package session

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// TestBudgetOrder: publishes of an identity wait for its budget in the order in which they came, a small one behind a
// large one too.
func TestBudgetOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &Budget{max: 100, wait: budgetWait}
		if !b.TryAcquire(90) || b.TryAcquire(11) {
			t.Fatal("the first publish fits, the second one does not")
		}

		var mu sync.Mutex
		var came []int
		var waiting sync.WaitGroup
		for _, n := range []int{60, 5, 40} {
			waiting.Go(func() {
				if err := b.Acquire(t.Context(), n); err != nil {
					t.Errorf("%d: %v", n, err)
				}
				mu.Lock()
				defer mu.Unlock()
				came = append(came, n)
			})
			synctest.Wait()
		}

		if b.TryAcquire(1) || len(came) > 0 {
			t.Errorf("somebody got in before whoever came first: %v", came)
		}

		b.Release(50) // 40 are left
		synctest.Wait()
		b.Release(35)
		synctest.Wait()
		if !slices.Contains(came, 60) || !slices.Contains(came, 5) || len(came) != 2 {
			t.Errorf("%v came", came)
		}

		b.Release(65)
		waiting.Wait()
	})
}

// TestBudgetPatience: a publish that waits too long is refused. The timeout is the same for all, and publishes queued
// behind it may then fit.
func TestBudgetPatience(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &Budget{max: 100, wait: budgetWait}
		b.TryAcquire(90)
		start := time.Now()
		if err := b.Acquire(t.Context(), 101); !errors.Is(err, ErrBudget) || time.Since(start) != 0 {
			t.Errorf("what never fits: %v after %v", err, time.Since(start))
		}

		behind := make(chan time.Duration, 1)
		time.AfterFunc(time.Millisecond, func() {
			if err := b.Acquire(t.Context(), 10); err != nil {
				t.Error(err)
			}
			behind <- time.Since(start)
		})

		if err := b.Acquire(t.Context(), 11); !errors.Is(err, ErrBudget) || time.Since(start) != time.Second {
			t.Errorf("%v after %v", err, time.Since(start))
		}
		if took := <-behind; took != time.Second {
			t.Errorf("the one behind it came after %v", took)
		}

		ctx, cancel := context.WithCancelCause(t.Context())
		cancel(errors.New("gone"))
		if err := b.Acquire(ctx, 10); err == nil || err.Error() != "gone" {
			t.Error(err)
		}

		b.Release(100)
		if !b.TryAcquire(100) {
			t.Error("those that were refused hold something")
		}
	})
}
