package readindex

import (
	"context"
	"sync"

	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// Batcher answers many callers with one search. A caller that comes while a search runs waits for the next one, so
// every answer was found after the call began. Its methods may be used by many goroutines, but Run by one.
type Batcher struct {
	find func(ctx context.Context) (Point, error) // makes one search; it must have its own timeout
	wake chan struct{}                            // cap 1: somebody waits

	mu     sync.Mutex
	next   *search // Guarded by mu. The next search; nil = nobody waits for it.
	closed bool    // Guarded by mu.
}

// search is one search and its result.
type search struct {
	done  chan struct{} // closed when there is a result
	point Point         // written before done is closed, read after
	err   error         // the same
}

// NewBatcher makes a batcher that calls find for each search.
func NewBatcher(find func(context.Context) (Point, error)) *Batcher {
	return &Batcher{find: find, wake: make(chan struct{}, 1)}
}

// Get waits for the result of a search that begins after the call.
func (b *Batcher) Get(ctx context.Context) (Point, error) {
	s, err := b.join()
	if err != nil {
		return Point{}, err
	}
	tick.Wake(b.wake)
	select {
	case <-s.done:
		return s.point, s.err
	case <-ctx.Done():
		return Point{}, context.Cause(ctx)
	}
}

func (b *Batcher) join() (*search, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return nil, propose.ErrShutdown
	}
	if b.next == nil {
		b.next = &search{done: make(chan struct{})}
	}
	return b.next, nil
}

// take returns the next search; nil = nobody waits.
func (b *Batcher) take(closing bool) *search {
	b.mu.Lock()
	defer b.mu.Unlock()
	taken := b.next
	b.next, b.closed = nil, closing
	return taken
}

// Run searches, one search after the other, until ctx ends.
func (b *Batcher) Run(ctx context.Context) {
	for ctx.Err() == nil {
		select {
		case <-b.wake:
		case <-ctx.Done():
			continue
		}

		if s := b.take(false); s != nil {
			s.point, s.err = b.find(ctx)
			close(s.done)
		}
	}

	if last := b.take(true); last != nil {
		last.err = propose.ErrShutdown
		close(last.done)
	}
}
