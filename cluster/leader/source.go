package leader

import (
	"context"
	"iter"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/peer"
)

// Info is what a node knows of the leader. The zero value: no leader is known.
type Info struct {
	peer.Node // without an address if it is this node
	Term      uint64
	Self      bool // this node is the leader

	// Ready says that this node is the leader, and has applied everything that earlier leaders committed. Only then may it
	// base decisions on its state.
	Ready bool
}

// Remote returns the leader if it is another node, else the zero value.
func (i Info) Remote() peer.Node {
	if i.Self {
		return peer.Node{}
	}
	return i.Node
}

// Source holds the current Info. Its zero value is usable, also by many goroutines.
type Source struct {
	mu      sync.Mutex
	current Info          // Guarded by mu.
	led     time.Time     // Guarded by mu. When this node last stopped leading, or first heard of a leader.
	changed chan struct{} // Guarded by mu. Closed at the next change; nil = nobody watches.

	fence       Fence     // Guarded by mu.
	transferred time.Time // Guarded by mu. When this node last began a leadership transfer.
	heartbeat   time.Time // Guarded by mu. When the last heartbeat arrived, or this node stopped leading.
}

// Set announces a leader, if that is a change.
func (s *Source) Set(l Info) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if l != s.current && s.changed != nil {
		close(s.changed)
		s.changed = nil
	}
	if s.current.Self || s.led.IsZero() {
		s.led = time.Now()
	}
	if s.current.Self && !l.Self {
		s.stepDownLocked()
	}
	s.current = l
}

// MayHaveLed reports whether this node leads, or has led within the given time. Right after a start it returns true,
// because the node may have led before the restart.
func (s *Source) MayHaveLed(within time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.current.Self || time.Since(s.led) < within
}

// Get returns the leader. It never waits.
func (s *Source) Get() Info {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.current
}

// Watch returns the leader, and a channel that is closed at the next change.
func (s *Source) Watch() (l Info, changed <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.changed == nil {
		s.changed = make(chan struct{})
	}
	return s.current, s.changed
}

// Changes yields the leader now and after each change, until ctx ends. A slow loop skips to the newest value.
func (s *Source) Changes(ctx context.Context) iter.Seq[Info] {
	return func(yield func(Info) bool) {
		for ctx.Err() == nil {
			l, changed := s.Watch()
			if !yield(l) {
				return
			}
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}
	}
}

// AwaitReady reports whether this node leads and is Ready. If it was just elected, AwaitReady waits until it is Ready,
// it steps down or ctx ends.
func (s *Source) AwaitReady(ctx context.Context) bool {
	for l := range s.Changes(ctx) {
		if l.Ready || !l.Self {
			return l.Ready
		}
	}
	return false
}

// While returns a context that ends when l is no longer the current value. The caller must call stop.
func (s *Source) While(ctx context.Context, l Info) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		for now := range s.Changes(ctx) {
			if now != l {
				cancel()
			}
		}
	})
	return ctx, func() { cancel(); watching.Wait() }
}

// Lead calls work once for each term in which this node is Ready, until ctx ends. The context of work ends when the
// node steps down.
func (s *Source) Lead(ctx context.Context, work func(context.Context)) {
	for l := range s.Changes(ctx) {
		if l.Ready {
			term, stop := s.While(ctx, l)
			work(term)
			stop()
		}
	}
}

// Follow runs a reconnector whose target depends on the leader, until ctx ends.
func (s *Source) Follow(ctx context.Context, r *peer.Reconnector) {
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() { r.Run(ctx) })
	for range s.Changes(ctx) {
		r.Wake()
	}
}
