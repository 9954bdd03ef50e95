package client

import (
	"context"
	"reflect"
	"sort"
	"sync"
	"sync/atomic"
)

// handlerScope is the context of one run of a handler. All contexts that derive from it count as one caller.
type handlerScope struct {
	context.Context
	began uint64 // the value of failureEpoch when the run began
	ended atomic.Bool

	mu      sync.Mutex
	callers map[*Client]*caller // Guarded by mu. A handler may publish through any client.
}

type scopeKey struct{}

func newHandlerScope(ctx context.Context) *handlerScope {
	return &handlerScope{Context: ctx, began: failureEpoch.Add(1)}
}

// Value lets derived contexts find the scope.
func (s *handlerScope) Value(key any) any {
	if key == (scopeKey{}) {
		return s
	}
	return s.Context.Value(key)
}

// callerID says whose a record is: the *caller of a handler or a consumer, or else a context. It can be compared.
type callerID any

// callerOf returns the caller that ctx stands for. A goroutine that outlives its handler is outside handlers.
func (c *Client) callerOf(ctx context.Context) callerID {
	s, ok := ctx.Value(scopeKey{}).(*handlerScope)
	if !ok || s.ended.Load() {
		return contextID(ctx)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.callers == nil {
		s.callers = map[*Client]*caller{}
	}
	if s.callers[c] == nil {
		s.callers[c] = &caller{handler: s, since: s.began}
	}
	return s.callers[c]
}

// outlivedBy returns the handler that ctx derives from, if that has published and has ended.
func (c *Client) outlivedBy(ctx context.Context) *caller {
	s, ok := ctx.Value(scopeKey{}).(*handlerScope)
	if !ok || !s.ended.Load() {
		return nil
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if handler := s.callers[c]; handler != nil && handler.hasSent.Load() {
		return handler
	}
	return nil
}

// contextID returns the context itself, unless comparing it would panic, as with a struct that has a map.
func contextID(ctx context.Context) callerID {
	value := reflect.ValueOf(ctx)
	isUsual := value.Kind() == reflect.Pointer || ctx == context.Background() // these need no slow check
	if isUsual || value.Comparable() {
		return ctx
	}
	return ctx.Done()
}

// callerRange is a range of records in a batch that one caller has published.
type callerRange struct {
	caller     callerID // nil once the batch is done, so that a future keeps no context alive
	first, end uint32

	own, unreported *tally // after a failure, the tallies that count these records
}

// assign notes which caller must be told if the record fails. f must be the latest future of its batch. The caller is
// nil if it waits for the outcome itself.
func (f *Future) assign(id callerID) {
	if id == nil {
		return
	}
	f.unread = true

	b := f.batch
	if len(b.callers) > 0 {
		last := &b.callers[len(b.callers)-1]
		if last.caller == id && last.end == f.index {
			last.end++
			return
		}
	}

	if handler, ok := id.(*caller); ok {
		handler.hasSent.Store(true)
	}
	b.callers = append(b.callers, callerRange{caller: id, first: f.index, end: f.index + 1})
}

// complete wakes the callers that wait for the batch. It counts failures first, so that no flush misses them.
func (b *pubBatch) complete() {
	if b.split != nil {
		b.callers = oneRangePerRecord(b.callers)
	}

	for i := range b.callers {
		r := &b.callers[i]
		if err := b.outcomeOf(0, r.first).err; err != nil {
			r.own, r.unreported = b.producer.client.failedRecords.add(r.caller, err, int(r.end-r.first))
		}
		r.caller = nil
	}

	b.oneCaller[0].caller = nil // it stays behind when the list grows
	b.done.complete()
}

// markRead notes that Wait is returning the record's failure, so that Flush and Close need not report it.
func (f *Future) markRead() {
	b := f.batch
	failures := b.producer.client.failedRecords

	failures.mu.Lock()
	defer failures.mu.Unlock()
	if !f.unread {
		return
	}
	f.unread = false

	r := &b.callers[sort.Search(len(b.callers), func(i int) bool { return b.callers[i].end > f.index })]
	r.own.add(-1)
	r.unreported.add(-1)
}
