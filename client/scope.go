package client

import (
	"context"
	"maps"
	"sort"
	"sync"
	"sync/atomic"
)

// handlerScope is the context of one run of a handler. The failures of records that are published with it are kept
// apart, so that the flush of another handler neither gets them nor takes them away.
type handlerScope struct {
	context.Context
	began uint64 // the value of unscopedClock when the run began
	ended atomic.Bool

	mu       sync.Mutex
	failures map[*Client]*failureSet // Guarded by mu. A handler may publish through any client.
}

type scopeKey struct{}

// unscopedFailure is the failure of a record that was published without a handler's context. The record may still be
// from a handler that used another context.
type unscopedFailure struct {
	err error
	at  uint64 // the value of unscopedClock at the failure
}

// unscopedClock numbers unscoped failures, so that a handler can tell which happened during its run. All clients share
// it, because it is not known in advance through which client a handler publishes.
var unscopedClock atomic.Uint64

func newHandlerScope(ctx context.Context) *handlerScope {
	return &handlerScope{Context: ctx, began: unscopedClock.Load()}
}

// Value lets derived contexts find the scope.
func (s *handlerScope) Value(key any) any {
	if key == (scopeKey{}) {
		return s
	}
	return s.Context.Value(key)
}

// scopeOf returns the failed records of the handler that ctx belongs to, or else those of the client.
func (c *Client) scopeOf(ctx context.Context) *failureSet {
	s, ok := ctx.Value(scopeKey{}).(*handlerScope)
	if !ok {
		return &c.failedRecords
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failures == nil {
		s.failures = map[*Client]*failureSet{}
	}
	if s.failures[c] == nil {
		s.failures[c] = &failureSet{parent: &c.failedRecords, handler: s, unscopedSeen: s.began}
	}
	return s.failures[c]
}

// noteFailureLocked remembers a failure for adoptFailures.
func (c *Client) noteFailureLocked(scope *failureSet, err error) {
	if c.unscoped == nil {
		c.unscoped = map[failureKind]unscopedFailure{}
		c.failedHandlers = map[*failureSet]bool{}
	}

	if scope.handler == nil {
		c.unscoped[kindOfFailure(err)] = unscopedFailure{err: err, at: unscopedClock.Add(1)}
	} else if !c.failedHandlers[scope] {
		c.forgetEndedHandlersLocked()
		c.failedHandlers[scope] = true
	}
}

func (c *Client) forgetEndedHandlersLocked() {
	maps.DeleteFunc(c.failedHandlers, func(s *failureSet, _ bool) bool { return s.handler.ended.Load() })
}

// adoptFailures copies failures of other scopes into a scope that is being flushed, if they may concern the caller.
// That protects a handler that passes its context to only one of PublishAsync and Flush: it would otherwise acknowledge
// its input although its output is lost.
func (c *Client) adoptFailures(scope *failureSet) {
	c.failuresMu.Lock()
	defer c.failuresMu.Unlock()

	switch {
	case scope.handler == nil: // The caller may be any running handler.
		c.forgetEndedHandlersLocked()
		for handler := range c.failedHandlers {
			for _, t := range handler.tallies {
				if t.count > 0 {
					scope.add(t.err, 1)
				}
			}
		}

	case !scope.hasPublished.Load(): // The handler can only be flushing records that have another context.
		for _, failure := range c.unscoped {
			if failure.at > scope.unscopedSeen {
				scope.add(failure.err, 1)
			}
		}
		scope.unscopedSeen = unscopedClock.Load()
	}
}

// scopeRange is a range of records in a batch that one scope has published.
type scopeRange struct {
	scope      *failureSet
	first, end uint32

	own, shared *tally // after a failure, the tallies of the scope and of its parent that count these records
}

// assign notes which scope must be told if the record fails. f must be the latest future of its batch. The scope is nil
// if the caller waits for the outcome itself.
func (f *Future) assign(scope *failureSet) {
	if scope == nil {
		return
	}
	f.unseen = true
	f.unseenInScope = true

	b := f.batch
	if len(b.scopes) > 0 {
		last := &b.scopes[len(b.scopes)-1]
		if last.scope == scope && last.end == f.index {
			last.end++
			return
		}
	}
	scope.hasPublished.Store(true)
	b.scopes = append(b.scopes, scopeRange{scope: scope, first: f.index, end: f.index + 1})
}

// complete wakes the callers that wait for the batch. It counts failures first, so that no flush misses them.
func (b *pubBatch) complete() {
	if b.err == nil {
		clear(b.scopes) // a future must not keep the scopes of other records alive
		b.done.complete()
		return
	}

	c := b.producer.client
	c.failuresMu.Lock()
	for i := range b.scopes {
		r := &b.scopes[i]
		r.own = r.scope.add(b.err, int(r.end-r.first))
		r.shared = r.own.shared
		c.noteFailureLocked(r.scope, b.err)
	}
	c.failuresMu.Unlock()
	b.done.complete()
}

// markSeen notes that Wait is returning the record's failure in the scope of ctx, so that Flush and Close need not
// report it again.
func (f *Future) markSeen(ctx context.Context) {
	b := f.batch
	c := f.batch.producer.client
	caller := c.scopeOf(ctx)

	c.failuresMu.Lock()
	defer c.failuresMu.Unlock()
	if !f.unseenInScope {
		return
	}

	r := &b.scopes[sort.Search(len(b.scopes), func(i int) bool { return b.scopes[i].end > f.index })]
	if r.own.count == 0 { // a flush of its scope has reported it
		return
	}

	// For the client as a whole, a Wait in any scope is enough. If the tallies differ, the client has already reported the
	// failure.
	if f.unseen && r.shared != nil && r.shared == r.own.shared {
		r.shared.count--
		r.own.sharedCount--
	}
	f.unseen = false

	// A handler's failure stays in its scope until that handler has seen it. An unscoped one may be seen by anybody.
	if r.scope == caller || r.scope == caller.parent {
		f.unseenInScope = false
		r.own.count--
	}
}
