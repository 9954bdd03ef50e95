package session

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/waxwing-mq/waxwing/internal/tick"
)

// window bounds the bytes of a connection's unanswered publishes, by a limit of its own and by the budget of the
// identity. The goroutine that reads requests waits for it, so TCP slows the client down.
type window struct {
	max    int
	budget *Budget
	full   prometheus.Counter // counts publishes that wait for the budget
	waits  *waitMetrics       // counts those that wait for the window

	mu    sync.Mutex
	used  int           // Guarded by mu.
	freed chan struct{} // Signals that used has fallen. It holds one signal.
}

// acquire waits until n bytes fit the window, and then the budget. A publish larger than the window fits an empty one.
// After a while without room in the budget it returns ErrBudget.
func (w *window) acquire(ctx context.Context, n int) error {
	if !w.tryAcquire(n) {
		if err := w.await(ctx, n); err != nil {
			return err
		}
	}

	if w.budget.TryAcquire(n) {
		return nil
	}

	w.full.Inc()
	err := w.budget.Acquire(ctx, n)
	if err != nil {
		w.free(n)
	}
	return err
}

func (w *window) await(ctx context.Context, n int) error {
	w.waits.Begin()
	defer w.waits.End()

	for !w.tryAcquire(n) {
		select {
		case <-w.freed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

func (w *window) tryAcquire(n int) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.used > 0 && w.used+n > w.max {
		return false
	}
	w.used += n
	return true
}

// release frees n bytes.
func (w *window) release(n int) {
	w.budget.Release(n)
	w.free(n)
}

func (w *window) free(n int) {
	w.mu.Lock()
	w.used -= n
	w.mu.Unlock()
	tick.Wake(w.freed)
}

// budgetWait is how long a publish waits for its identity's budget before it is refused. A short burst passes within
// that time, and a client whose publishes are stuck learns of it soon.
const budgetWait = time.Second

// ErrBudget says that a publish does not fit into its identity's budget.
var ErrBudget = errors.New("the budget is used up")

// Budget bounds bytes that all connections of an identity use together: of publishes that are not answered, or of
// frames that are being received. Connections wait in order of arrival, so each gets its share.
type Budget struct {
	max   int
	wait  time.Duration // maximum wait; 0 = until the connection ends
	pool  *pool         // bounds the budgets of all identities together
	waits *waitMetrics

	mu      sync.Mutex
	used    int             // Guarded by mu.
	waiting []*budgetWaiter // Guarded by mu.
}

// budgetWaiter is a call of Acquire that waits.
type budgetWaiter struct {
	bytes    int
	admitted chan struct{} // closed when its bytes are reserved
}

// TryAcquire takes n bytes if they are free and nobody waits.
func (b *Budget) TryAcquire(n int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.waiting) == 0 && b.takeLocked(n)
}

func (b *Budget) takeLocked(n int) bool {
	if b.used+n > b.max || !b.pool.hasRoomFor(int64(b.used), int64(n)) {
		return false
	}
	b.used += n
	b.pool.add(n)
	return true
}

// Acquire waits for n bytes and reserves them, unless ctx ends first. It returns ErrBudget after the budget's waiting
// time, if it has one, and at once if n exceeds the whole budget.
func (b *Budget) Acquire(ctx context.Context, n int) error {
	if n > b.max {
		return ErrBudget
	}

	// Join the queue even if the bytes are free, so that small requests cannot starve a large one that came earlier.
	waiter := &budgetWaiter{n, make(chan struct{})}
	b.mu.Lock()
	b.waiting = append(b.waiting, waiter)
	b.admitLocked()
	admitted := len(b.waiting) == 0 // The waiter was the last in the queue.
	b.mu.Unlock()
	if admitted {
		return nil
	}

	b.waits.Begin()
	defer b.waits.End()

	var timeout <-chan time.Time
	if b.wait > 0 {
		timer := time.NewTimer(b.wait)
		defer timer.Stop()
		timeout = timer.C
	}

	var err error
	select {
	case <-waiter.admitted:
		return nil
	case <-timeout:
		err = ErrBudget
	case <-ctx.Done():
		err = context.Cause(ctx)
	}

	b.mu.Lock()
	defer b.mu.Unlock()

	i := slices.Index(b.waiting, waiter)
	if i < 0 { // The bytes were reserved just as the wait ended, so an error would leak them.
		return nil
	}

	b.waiting = slices.Delete(b.waiting, i, i+1)
	b.admitLocked() // A smaller request behind this one may fit.
	return err
}

// Used returns the bytes that are reserved.
func (b *Budget) Used() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.used
}

// Release gives n bytes back.
func (b *Budget) Release(n int) {
	defer b.pool.wake() // It must run after the unlock, because it locks the waiting budgets.
	b.mu.Lock()
	defer b.mu.Unlock()
	b.used -= n
	b.pool.add(-n)
	b.admitLocked()
}

// admit implements poolWaiter.
func (b *Budget) admit() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.admitLocked()
}

// admitLocked admits the waiters that fit, in order of arrival.
func (b *Budget) admitLocked() {
	// Register with the pool before checking for room, so that a release by another identity is not missed.
	if len(b.waiting) > 0 {
		b.pool.await(b)
	}
	for len(b.waiting) > 0 && b.takeLocked(b.waiting[0].bytes) {
		close(b.waiting[0].admitted)
		b.waiting = slices.Delete(b.waiting, 0, 1)
	}
}
