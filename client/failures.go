package client

import (
	"errors"
	"reflect"

	"github.com/waxwing-mq/waxwing/protocol"
)

// tally counts failures of one kind that the program has not read from their futures, and keeps the first of them.
// Counting forgets no failure, and still bounds the memory.
type tally struct {
	err      error
	unread   int
	reported bool

	// These are only for a caller's tally of failures that no flush has reported.
	total *tally // the tally of all callers that counts them, too
	epoch uint64 // the value of failureEpoch at these failures
}

// add changes the number of unread failures, here and in the total.
func (t *tally) add(n int) {
	t.unread += n
	if t.total != nil {
		t.total.unread += n
	}
}

// isOpen reports whether the tally has failures that were neither read nor reported. t may be nil.
func (t *tally) isOpen() bool {
	return t != nil && t.unread > 0 && !t.reported && (t.total == nil || !t.total.reported)
}

func (t *tally) markReported() {
	t.reported = true
	if t.total != nil {
		t.total.unread -= t.unread
		t.total = nil
	}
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

// tallies has the latest tally of each kind. The zero value is empty.
type tallies map[failureKind]*tally

// of returns the tally that counts further failures like err.
func (s *tallies) of(err error) *tally {
	if *s == nil {
		*s = tallies{}
	}

	kind := kindOfFailure(err)
	if !(*s)[kind].isOpen() {
		(*s)[kind] = &tally{err: err}
	}
	return (*s)[kind]
}

// appendOpen appends the open tallies to list.
func (s tallies) appendOpen(list []*tally) []*tally {
	for _, t := range s {
		if t.isOpen() {
			list = append(list, t)
		}
	}
	return list
}

// worstOf returns one error that stands for err, which may be nil, and for the tallies. It prefers an unknown outcome,
// because that tells the program that repeating the records is not safe.
func worstOf(err error, list []*tally) error {
	for _, t := range list {
		if err == nil || kindOfFailure(t.err).unknown {
			err = t.err
		}
	}
	return err
}
