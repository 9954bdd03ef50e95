package client

import (
	"errors"
	"reflect"
	"slices"
	"sync/atomic"

	"github.com/waxwing-mq/waxwing/protocol"
)

// failureSet holds failures that have not been reported. It counts them by kind, so it forgets none and its memory is
// bounded. Client.failuresMu guards all types of this file.
//
// The set of a handler or a consumer has a set of the client as its parent, and a failure counts in both. A report to
// the child removes it from both. A report to the parent leaves it in the child, which must still learn of it.
type failureSet struct {
	parent   *failureSet
	tallies  []*tally
	reported *tally // the latest report; flushes that were running then return it, too

	// These matter only in the set of a handler.
	handler      *handlerScope
	hasPublished atomic.Bool
	straysSeen   uint64 // what strayClock was at its latest flush, or when it began
}

// tally is the number of unreported failures of one kind, and the first of them.
type tally struct {
	kind  failureKind
	err   error
	count int

	// The parent's tally that counts the latest of these failures too, and how many of them.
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

// report counts all failures as reported, and returns one. An unknown outcome comes first, because it is not safe to
// repeat the records then. before is what s.reported was when the call began.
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

// beginReport is called before a flush waits. The flush then returns what report returns.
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
