package storage

import (
	"context"
	"sync"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Waiter is woken once, when its partition has a record at or after From, or is dropped. It can be reused after that.
type Waiter struct {
	Partition topic.PartitionID
	From      topic.Offset
	Wake      func() // called by the goroutine of Append; it must not block or call the log
}

// AddWaiter registers w. It returns false and does nothing if the record exists already or the partition was dropped.
func (l *Log) AddWaiter(w *Waiter) bool {
	p := l.partitionOrNew(w.Partition)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.dropped || p.end > w.From {
		return false
	}
	p.waiters = append(p.waiters, w)
	return true
}

// RemoveWaiter removes w. A running Append may still wake it.
func (l *Log) RemoveWaiter(w *Waiter) {
	p := l.partition(w.Partition)
	if p == nil {
		return
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	for i, other := range p.waiters {
		if other == w {
			last := len(p.waiters) - 1
			p.waiters[i] = p.waiters[last]
			p.waiters[last] = nil
			p.waiters = p.waiters[:last]
			return
		}
	}
}

// sealSignal signals that a segment was sealed, or that writing has begun to wait for disk space.
type sealSignal struct {
	mu      sync.Mutex
	waiting chan struct{} // Guarded by mu. nil = there are no waiters.
}

// wait returns a channel that is closed at the next seal.
func (s *sealSignal) wait() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.waiting == nil {
		s.waiting = make(chan struct{})
	}
	return s.waiting
}

func (s *sealSignal) broadcast() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.waiting != nil {
		close(s.waiting)
		s.waiting = nil
	}
}

// WaitSealed waits until segment number and all segments before it are sealed.
func (l *Log) WaitSealed(ctx context.Context, number uint64) error {
	return l.waitSealed(ctx, number, true)
}

// WaitSealedUnlessFull is WaitSealed, but returns the error of Stuck as soon as writing waits for disk space.
func (l *Log) WaitSealedUnlessFull(ctx context.Context, number uint64) error {
	return l.waitSealed(ctx, number, false)
}

func (l *Log) waitSealed(ctx context.Context, number uint64, waitsForSpace bool) error {
	for {
		next := l.sealed.wait()
		if head, ok := l.Head(); ok && head.Number >= number {
			return nil
		}
		if shortage := l.disk.writing.Load(); shortage != nil && !waitsForSpace {
			return *shortage
		}

		select {
		case <-next:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
