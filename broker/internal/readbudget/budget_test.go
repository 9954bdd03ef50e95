package readbudget_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/readbudget"
)

// memory gives a budget of 120 bytes.
const memory = 16 * 120

func acquireSoon(r *readbudget.Reservation) bool {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	return r.Acquire(ctx)
}

func TestBudgetIsNeverExceeded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		budget := readbudget.New(memory)
		first := budget.For("a", 50)
		first.Acquire(t.Context())
		budget.For("b", 50).Acquire(t.Context())

		for _, bytes := range []int{21, 20, 19} {
			r := budget.For("c", bytes)
			if got := acquireSoon(r); got != (bytes <= 20) {
				t.Errorf("%d of 20 free bytes were granted: %t", bytes, got)
			}
			r.Release()
		}

		if acquireSoon(budget.For("a", 11)) {
			t.Error("an owner got more than half of the budget")
		}
		first.Shrink(10)
		if !acquireSoon(budget.For("a", 50)) {
			t.Error("Shrink gave nothing back")
		}
	})
}

func TestLargeReadGetsItsTurnAmongBusyOwners(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		budget := readbudget.New(memory)
		for i := range 600 {
			go func() {
				r := budget.For(string(rune('a'+i%4)), 10)
				r.Acquire(t.Context())
				time.Sleep(time.Second + time.Duration(i)*time.Microsecond)
				r.Release()
			}()
		}
		synctest.Wait()

		large := budget.For("other", 1000)
		if !acquireSoon(large) {
			t.Error("the read waits behind the backlog of other owners")
		}
		large.Release()

		time.Sleep(time.Hour)
		if used := budget.UsedRatio(); used != 0 {
			t.Errorf("%v of the budget is still used", used)
		}
	})
}

func TestOneOwnerLeavesRoomForTheLargestRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		budget := readbudget.New(memory)
		for range 3 {
			acquireSoon(budget.For("greedy", 39))
		}

		if !acquireSoon(budget.For("other", memory)) {
			t.Error("one owner has kept another one waiting")
		}
	})
}
