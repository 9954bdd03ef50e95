package state

import (
	"reflect"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/cluster/state/policystate"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/cluster/state/schedulestate"
	"github.com/waxwing-mq/waxwing/cluster/state/segmentstate"
	"github.com/waxwing-mq/waxwing/cluster/state/txnstate"
	"github.com/waxwing-mq/waxwing/internal/format"
)

// handler says how the commands of one kind are read and applied.
type handler struct {
	name        string         // a description for people
	commandType reflect.Type   // the Go type of the commands
	empty       func() command // makes a command to read into
	apply       func(m *Machine, c command, e *apply.Effects) apply.Result
	flags       flags
	since       format.ClusterVersion // the cluster version that added the kind

	// change is set for administrative commands, and describes one. It returns nil if that command is routine.
	change func(command) *DescribedChange

	// node is set for commands in which a node describes itself, and returns the id of that node.
	node func(command) string

	// Publishes are read in place, without copying anything out of the entry. They have these two instead of empty and
	// apply.
	checkInPlace func(body []byte) error
	applyInPlace func(m *Machine, body []byte, e *apply.Effects) (apply.Result, error)
}

// flags are the yes-or-no columns of handlers.
type flags uint8

const (
	aboutData flags = 1 << iota // see IsAboutData
	costly                      // see IsCostly
)

// subject is whatever applies commands. A command that concerns one subject goes straight to its package.
type subject interface {
	*Machine | *producerstate.Machine | *txnstate.Machine | *groupstate.Machine | *schedulestate.Machine |
		*certstate.Machine | *memberstate.Machine | *policystate.Machine | *segmentstate.Machine
}

// subjectOf returns the subject of type S in m.
func subjectOf[S subject](m *Machine) (s S) {
	switch p := any(&s).(type) {
	case **Machine:
		*p = m
	case **producerstate.Machine:
		*p = m.producers
	case **txnstate.Machine:
		*p = m.transactions
	case **groupstate.Machine:
		*p = m.groups
	case **schedulestate.Machine:
		*p = m.schedule
	case **certstate.Machine:
		*p = m.certificates
	case **memberstate.Machine:
		*p = m.members
	case **policystate.Machine:
		*p = m.policy
	case **segmentstate.Machine:
		*p = m.segments
	}
	return s
}

// pointerTo constrains a type to be *C and a command, so that generic code can allocate a C.
type pointerTo[C any] interface {
	*C
	command
}

// handle makes the row of a command type.
func handle[S subject, C any, P pointerTo[C]](name string, on func(S, P, *apply.Effects) apply.Result,
	f flags) handler {
	return handler{
		name:        name,
		flags:       f,
		commandType: reflect.TypeFor[P](),
		empty:       func() command { return P(new(C)) },
		apply:       func(m *Machine, c command, e *apply.Effects) apply.Result { return on(subjectOf[S](m), c.(P), e) },
	}
}

// inPlace makes the row of a publish whose decoder copies no records.
func inPlace[S subject, C any](name string, decode func([]byte) (C, error),
	on func(S, C, *apply.Effects) apply.Result) handler {
	return handler{
		name:  name,
		flags: aboutData,
		checkInPlace: func(body []byte) error {
			_, err := decode(body)
			return err
		},
		applyInPlace: func(m *Machine, body []byte, e *apply.Effects) (apply.Result, error) {
			c, err := decode(body)
			if err != nil {
				return apply.Result{}, err
			}
			return on(subjectOf[S](m), c, e), nil
		},
	}
}

// undecoded makes the row of a publish whose handler decodes the command itself.
func undecoded(name string, check func([]byte) error,
	on func(*Machine, []byte, *apply.Effects) (apply.Result, error)) handler {
	return handler{
		name:         name,
		flags:        aboutData,
		checkInPlace: check,
		applyInPlace: on,
	}
}

// change makes the row of an administrative change.
func change[S subject, C any, P pointerTo[C]](name string, on func(S, P, *apply.Effects) apply.Result, f flags,
	describe func(P) *DescribedChange) handler {
	h := handle(name, on, f)
	h.change = func(c command) *DescribedChange { return describe(c.(P)) }
	return h
}

// ofNode makes the row of a command in which a node describes itself.
func ofNode[S subject, C any, P pointerTo[C]](name string, on func(S, P, *apply.Effects) apply.Result,
	node func(P) string) handler {
	h := handle(name, on, 0)
	h.node = func(c command) string { return node(c.(P)) }
	return h
}
