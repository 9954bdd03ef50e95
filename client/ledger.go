package client

import (
	"container/list"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// callersMax is how many contexts with failures a ledger remembers. The failures of older ones stay in its totals.
const callersMax = 10_000

// The log of failures that nobody has seen.
const (
	unseenLogAfter = time.Second // the time that the program has to look at them
	unseenLogEvery = 10 * time.Second
	unseenText     = "Waxwing has not stored everything, and the program has not looked at the error yet"
)

// failureEpoch rises whenever a handler begins or is told of failures, so that it can tell later ones from earlier
// ones. All clients share it, because it is not known in advance through which client a handler publishes.
var failureEpoch atomic.Uint64

// caller has the failures of a context, of one run of a handler, or of a consumer. ledger.mu guards it.
type caller struct {
	own        tallies // not yet reported to this caller
	unreported tallies // not yet reported to anybody

	context callerID // nil for a handler or a consumer

	// These are only for a handler.
	handler *handlerScope
	hasSent atomic.Bool
	since   uint64 // the value of failureEpoch at its start, or at its latest flush that failed
}

// ledger keeps the failures that no call has returned to the program, and applies the rules of Client.Flush to them.
type ledger struct {
	mu sync.Mutex // taken after all other locks
	// All fields below are guarded by mu.

	// The totals of what no flush has reported.
	ofContexts tallies
	ofHandlers tallies // consumers count as handlers

	contexts map[callerID]*list.Element // points into byAge
	byAge    list.List                  // of *caller; the one with the latest failure is at the back
	handlers map[*caller]bool           // the handlers with failures; some may have ended
	outside  []*tally                   // the latest tallies of contexts, by epoch
	waiting  map[*flush]bool

	hasNews bool // there are failures that logUnseen has not looked at
	logAt   time.Time
}

func newLedger() *ledger {
	return &ledger{contexts: map[callerID]*list.Element{}, handlers: map[*caller]bool{}, waiting: map[*flush]bool{}}
}

// add counts n failures of a caller, and returns the two tallies that have them.
func (l *ledger) add(id callerID, err error, n int) (own, unreported *tally) {
	l.mu.Lock()
	defer l.mu.Unlock()

	c := l.rememberLocked(id)
	own = c.own.of(err)
	own.add(n)
	unreported = l.unreportedLocked(c, err)
	unreported.add(n)

	if due := time.Now().Add(unseenLogAfter); !l.hasNews && due.After(l.logAt) {
		l.logAt = due
	}
	l.hasNews = true
	return own, unreported
}

// findLocked returns the caller with an ID, or nil for a context without failures.
func (l *ledger) findLocked(id callerID) *caller {
	if element := l.contexts[id]; element != nil {
		return element.Value.(*caller)
	}
	c, _ := id.(*caller)
	return c
}

// rememberLocked returns the caller that has a new failure.
func (l *ledger) rememberLocked(id callerID) *caller {
	c := l.findLocked(id)
	switch {
	case c == nil:
		c = &caller{context: id}
		l.contexts[id] = l.byAge.PushBack(c)
		if l.byAge.Len() > callersMax {
			l.forgetLocked(l.byAge.Front().Value.(*caller))
		}
	case c.context != nil:
		l.byAge.MoveToBack(l.contexts[id])
	case c.handler != nil && !l.handlers[c]:
		l.forgetEndedHandlersLocked()
		l.handlers[c] = true
	}
	return c
}

func (l *ledger) forgetLocked(c *caller) {
	l.byAge.Remove(l.contexts[c.context])
	delete(l.contexts, c.context)
}

func (l *ledger) forgetEndedHandlersLocked() {
	maps.DeleteFunc(l.handlers, func(c *caller, _ bool) bool { return c.handler.ended.Load() })
}

// unreportedLocked returns the tally that counts a new failure until any flush reports it.
func (l *ledger) unreportedLocked(c *caller, err error) *tally {
	t := c.unreported.of(err)
	if c.context == nil {
		t.total = l.ofHandlers.of(err)
		return t
	}

	epoch := failureEpoch.Load()
	if t.isOpen() && t.epoch == epoch {
		return t
	}

	// A handler may have begun since the earlier failures, and must not get them. They stay in the total.
	t = &tally{err: err, total: l.ofContexts.of(err), epoch: epoch}
	c.unreported[kindOfFailure(err)] = t
	l.outside = append(l.outside, t)
	if len(l.outside) > callersMax {
		l.outside = l.outside[1:]
	}
	return t
}

// flush is a call of Flush or Close that waits for outcomes.
type flush struct {
	ledger *ledger
	id     callerID // nil for Client.Close
	err    error    // what concerns it among the failures that were reported while it waited

	outlived *caller // the handler that the caller was part of, or nil
}

func (f *flush) failuresLocked() []*tally {
	failures := f.ledger.concerningLocked(f.id)
	if f.outlived != nil {
		failures = append(failures, f.ledger.concerningLocked(f.outlived)...)
	}
	return failures
}

// begin must be called before a flush starts to wait. The caller must also end the flush.
func (l *ledger) begin(id callerID, outlived *caller) *flush {
	l.mu.Lock()
	defer l.mu.Unlock()

	f := &flush{ledger: l, id: id, outlived: outlived}
	l.waiting[f] = true
	return f
}

func (f *flush) end() {
	f.ledger.mu.Lock()
	defer f.ledger.mu.Unlock()
	delete(f.ledger.waiting, f)
}

// report returns the error of the flush. Its failures count as reported from now on.
func (f *flush) report() error {
	l := f.ledger
	l.mu.Lock()
	defer l.mu.Unlock()

	failures := f.failuresLocked()
	if len(failures) == 0 {
		return f.err
	}

	// This flush takes failures away, so first the other waiting ones note those that concern them.
	f.err = worstOf(f.err, failures)
	for waiting := range l.waiting {
		waiting.err = worstOf(waiting.err, waiting.failuresLocked())
	}
	for _, t := range failures {
		t.markReported()
	}

	c := l.findLocked(f.id)
	if c != nil && c.context != nil {
		l.forgetLocked(c)
	} else if c != nil {
		c.since = failureEpoch.Add(1)
	}
	return f.err
}

// concerningLocked returns the failures for a flush of a caller, or with nil, all that nobody has seen.
func (l *ledger) concerningLocked(id callerID) (failures []*tally) {
	if id == nil {
		return l.ofHandlers.appendOpen(l.ofContexts.appendOpen(nil))
	}

	c := l.findLocked(id)
	if c != nil {
		failures = c.own.appendOpen(failures)
		failures = c.unreported.appendOpen(failures)
	}

	switch {
	case c == nil || c.context != nil:
		// The caller may be flushing for anybody, even for a handler that does not pass its context.
		failures = l.ofContexts.appendOpen(failures)
		l.forgetEndedHandlersLocked()
		for handler := range l.handlers {
			failures = handler.unreported.appendOpen(failures)
		}

	case c.handler != nil && !c.hasSent.Load():
		// The handler can only be flushing records that have another context.
		for _, t := range slices.Backward(l.outside) {
			if t.epoch < c.since {
				break
			}
			if t.unread > 0 {
				failures = append(failures, t)
			}
		}
	}
	return failures
}

// logUnseen is called periodically. It logs failures that the program has not looked at in time.
func (l *ledger) logUnseen(log *slog.Logger, now time.Time) {
	l.mu.Lock()
	var err error
	if l.hasNews && !now.Before(l.logAt) {
		l.hasNews = false
		err = worstOf(nil, l.concerningLocked(nil))
	}
	if err != nil {
		l.logAt = now.Add(unseenLogEvery)
	}
	l.mu.Unlock()

	if err != nil {
		log.Error(unseenText, "error", err)
	}
}
