package client

import (
	"errors"
	"reflect"
	"slices"
	"sync/atomic"

	"github.com/waxwing-mq/waxwing/protocol"
)

// failureSet holds the failures that no call has returned to the program yet. It counts them by kind, so it forgets
// none and its memory is bounded. Client.failuresMu guards all types of this file.
//
// The set of a handler or a consumer has a set of the client as its parent, and a failure counts in both. When the
// child reports a failure, both forget it. When the parent reports it, the child keeps it, because the handler or
// consumer must still learn of it.
type failureSet struct {
	parent   *failureSet
	tallies  []*tally
	reported *tally // the failure that was reported last; flushes that overlap that report return it, too

	// These matter only in the set of a handler.
	handler      *handlerScope
	hasPublished atomic.Bool
	unscopedSeen uint64 // the value of unscopedClock at the handler's latest flush, or at its start
}

// tally is the number of unreported failures of one kind, and the first of them.
type tally struct {
	kind  failureKind
	err   error
	count int

	// shared is the parent's tally that also counts the latest sharedCount of these failures.
	shared      *tally
	sharedCount int
}

type failureKind struct {
	errorType reflect.Type
	code      protocol.Code
	unknown   bool
}

func kindOfFailure(err error) failureKind {
	kind := failureKind{errorType: reflect.TypeOf(err)}
	_, kind.unknown = errors.AsType[*UnknownOutcomeError](err)
	if rejected, ok := errors.AsType[*RejectedError](err); ok {
		kind.code = rejected.Code
	}
	return kind
}

// add counts n failures, and returns their tally.
func (s *failureSet) add(err error, n int) *tally {
	s.tallies = slices.DeleteFunc(s.tallies, func(t *tally) bool { return t.count == 0 })

	kind := kindOfFailure(err)
	i := slices.IndexFunc(s.tallies, func(t *tally) bool { return t.kind == kind })
	if i < 0 {
		i = len(s.tallies)
		s.tallies = append(s.tallies, &tally{kind: kind, err: err})
	}
	t := s.tallies[i]
	t.count += n

	if s.parent != nil {
		shared := s.parent.add(err, n)
		if t.shared != shared { // the parent has reported the earlier ones
			t.shared, t.sharedCount = shared, 0
		}
		t.sharedCount += n
	}
	return t
}

// report empties the set, and returns one error for all its failures. It prefers an unknown outcome, because that tells
// the program that repeating the records is not safe.
//
// before is the value of s.reported when the flush began. If it has changed, a concurrent flush has taken failures that
// concern this one too, so the same error is returned again.
func (s *failureSet) report(before *tally) error {
	var chosen *tally
	for _, t := range s.tallies {
		if t.count > 0 && (chosen == nil || t.kind.unknown && !chosen.kind.unknown) {
			chosen = t
		}
		if t.shared != nil {
			t.shared.count -= t.sharedCount
		}
		t.count, t.sharedCount = 0, 0
	}
	s.tallies = nil

	if chosen != nil {
		s.reported = chosen
	}
	if s.reported == before {
		return nil
	}
	return s.reported.err
}

// beginReport must be called before a flush starts to wait. After waiting, the flush calls report to get its error,
// including a failure that a concurrent flush has reported in between.
func (c *Client) beginReport(s *failureSet) (report func() error) {
	c.failuresMu.Lock()
	defer c.failuresMu.Unlock()
	before := s.reported

	return func() error {
		c.failuresMu.Lock()
		defer c.failuresMu.Unlock()
		return s.report(before)
	}
}
