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

// window bounds the bytes of a connection's publishes that are not answered: by a limit of its own, and by the budget
// of its identity. The reader waits in it, so TCP slows the client down.
type window struct {
	max    int
	budget *Budget
	full   prometheus.Counter // counts publishes that wait for the budget

	mu    sync.Mutex
	used  int           // Guarded by mu.
	freed chan struct{} // cap 1
}

// acquire waits until n bytes fit the window, and then the budget. A publish larger than the window fits an empty one.
// After a while without room in the budget it returns ErrBudget.
func (w *window) acquire(ctx context.Context, n int) error {
	for !w.tryAcquire(n) {
		select {
		case <-w.freed:
		case <-ctx.Done():
			return context.Cause(ctx)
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
	max  int
	wait time.Duration // maximum wait; 0 = until the connection ends
	pool *pool         // bounds the budgets of all identities together

	mu      sync.Mutex
	used    int             // Guarded by mu.
	waiting []*budgetWaiter // Guarded by mu.
}

// budgetWaiter is a publish that waits.
type budgetWaiter struct {
	bytes    int
	admitted chan struct{} // closed when its bytes are reserved
}

// TryAcquire takes n bytes if they are free and no other publish waits.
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

// Acquire waits for n bytes. It returns ErrBudget after the budget's waiting time, and at once if n exceeds the
// budget.
func (b *Budget) Acquire(ctx context.Context, n int) error {
	if n > b.max {
		return ErrBudget
	}

	t := &budgetWaiter{n, make(chan struct{})}
	b.mu.Lock()
	b.waiting = append(b.waiting, t)
	b.nextLocked()
	b.mu.Unlock()

	var late <-chan time.Time
	if b.wait > 0 {
		timer := time.NewTimer(b.wait)
		defer timer.Stop()
		late = timer.C
	}

	var err error
	select {
	case <-t.admitted:
		return nil
	case <-late:
		err = ErrBudget
	case <-ctx.Done():
		err = context.Cause(ctx)
	}

	b.mu.Lock()
	defer b.mu.Unlock()

	i := slices.Index(b.waiting, t)
	if i < 0 { // its turn came at the same moment
		return nil
	}

	b.waiting = slices.Delete(b.waiting, i, i+1)
	b.nextLocked() // a smaller one behind it may fit
	return err
}

// Release gives n bytes back.
func (b *Budget) Release(n int) {
	defer b.pool.wake()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.used -= n
	b.pool.add(-n)
	b.nextLocked()
}

func (b *Budget) admit() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.nextLocked()
}

// nextLocked admits waiting publishes, in order.
func (b *Budget) nextLocked() {
	if len(b.waiting) > 0 {
		b.pool.await(b)
	}
	for len(b.waiting) > 0 && b.takeLocked(b.waiting[0].bytes) {
		close(b.waiting[0].admitted)
		b.waiting = slices.Delete(b.waiting, 0, 1)
	}
}
