package history

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"time"
)

// Kinds of violations in what members of a consumer group saw.
const (
	Unsettled = "unsettled"                 // the ack floor has passed a record that no member settled
	Passed    = "passed over"               // the group has gone on, and the record was never delivered
	Fell      = "fell"                      // the ack floor or the delivery number decreased
	Zombie    = "a stale settlement counts" // a settlement counted although another member held the record
)

// GroupEvent is what a member of a group saw or did. Times are nanoseconds on one clock.
type GroupEvent struct {
	Member  string
	Kind    GroupKind
	Offset  int64 // Floored: the ack floor
	Attempt uint64
	Call    int64
	Return  int64
	Outcome Outcome // Rejected: the delivery was stale
}

// GroupKind is what a GroupEvent is.
type GroupKind string

const (
	Delivered GroupKind = "delivered" // the member received a record
	Acked     GroupKind = "acked"     // the member acked it
	Returned  GroupKind = "returned"  // the member gave it back
	Left      GroupKind = "left"      // the member left, or lost its connection
	Floored   GroupKind = "floored"   // the broker reported the ack floor
)

// GroupRecorder notes what the members of one group see of one partition. It may be used by many goroutines.
type GroupRecorder struct {
	start time.Time

	mu     sync.Mutex
	events []GroupEvent // Guarded by mu. In the order of their return.
}

// NewGroupRecorder makes a recorder, whose clock starts now.
func NewGroupRecorder() *GroupRecorder { return &GroupRecorder{start: time.Now()} }

// Begin records the start of an event; end records its outcome. A record that was available without waiting may have
// arrived long before.
func (r *GroupRecorder) Begin(member string, kind GroupKind) (end func(o Outcome, offset int64, attempt uint64)) {
	e := GroupEvent{Member: member, Kind: kind, Call: int64(time.Since(r.start))}
	return func(o Outcome, offset int64, attempt uint64) {
		r.mu.Lock()
		defer r.mu.Unlock()

		e.Outcome = o
		e.Offset = offset
		e.Attempt = attempt
		e.Return = int64(time.Since(r.start))
		r.events = append(r.events, e)
	}
}

// Note records an event without a duration.
func (r *GroupRecorder) Note(member string, kind GroupKind, offset int64, attempt uint64) {
	r.Begin(member, kind)(OK, offset, attempt)
}

// Events returns the events that have ended.
func (r *GroupRecorder) Events() []GroupEvent {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.events
}

// CheckGroup checks the members' events in a partition against the guarantees of a group. The records below end must be
// settled. ackWait is how long a member may hold a record.
func CheckGroup(partition string, end int64, ackWait time.Duration, events []GroupEvent) []Violation {
	c := groupCheck{partition: partition, ackWait: int64(ackWait), of: make([][]*GroupEvent, end),
		left: map[string]int64{}}
	for i := range events {
		switch e := &events[i]; {
		case e.Kind == Left:
			if _, before := c.left[e.Member]; !before {
				c.left[e.Member] = e.Call
			}
		case e.Kind == Floored:
			c.floor(e)
		case e.Offset >= 0 && e.Offset < end:
			c.of[e.Offset] = append(c.of[e.Offset], e)
		default:
			c.violation(Wrong, e.Offset, "%s has a record that is not there", e.Member)
		}
	}

	for at, events := range c.of {
		c.record(int64(at), events)
	}
	return c.violations
}

type groupCheck struct {
	partition  string
	ackWait    int64
	of         [][]*GroupEvent  // by offset
	left       map[string]int64 // when a member first began to leave
	floors     []*GroupEvent    // each higher than the one before
	violations []Violation
}

func (c *groupCheck) violation(kind string, offset int64, format string, args ...any) {
	c.violations = append(c.violations, Violation{kind, c.partition, offset, fmt.Sprintf(format, args...)})
}

// floor compares an ack floor with the highest one that was known before the request for it.
func (c *groupCheck) floor(e *GroupEvent) {
	known, _ := slices.BinarySearchFunc(c.floors, e.Call,
		func(old *GroupEvent, call int64) int { return cmp.Compare(old.Return, call) })
	if known > 0 && c.floors[known-1].Offset > e.Offset {
		c.violation(Fell, e.Offset, "the floor was %d before", c.floors[known-1].Offset)
	}
	if last := len(c.floors) - 1; last < 0 || c.floors[last].Offset < e.Offset {
		c.floors = append(c.floors, e)
	}
}

// record checks all events of one record.
func (c *groupCheck) record(at int64, events []*GroupEvent) {
	delivered := false
	settled := false
	last := map[string]uint64{}
	for _, e := range events {
		switch {
		case e.Kind == Delivered:
			if e.Attempt < last[e.Member] {
				c.violation(Fell, at, "%s got delivery %d behind %d", e.Member, e.Attempt, last[e.Member])
			}
			delivered = true
			last[e.Member] = e.Attempt
		case e.Outcome != Rejected:
			settled = settled || e.Kind == Acked
			if e.Outcome == OK {
				c.counted(at, e, events)
			}
		}
	}

	switch {
	case !delivered:
		c.violation(Passed, at, "no member ever got it")
	case !settled:
		c.violation(Unsettled, at, "nobody acknowledged it")
	}
}

// counted checks whether the settlement of an earlier delivery counted while another member certainly held the record.
// That member got it before the settlement, was connected, was within its ack wait, and had not settled it.
func (c *groupCheck) counted(at int64, e *GroupEvent, events []*GroupEvent) {
	for _, d := range events {
		laterToAnother := d.Kind == Delivered && d.Member != e.Member && d.Attempt > e.Attempt
		withinLease := d.Call != d.Return && d.Return < e.Call && e.Return < d.Return+c.ackWait
		if !laterToAnother || !withinLease {
			continue
		}

		gone, left := c.left[d.Member]
		if left && gone <= e.Return {
			continue
		}
		if !settledBefore(d, e.Return, events) {
			c.violation(Zombie, at, "%s had delivery %d when what %s said of delivery %d counted", d.Member, d.Attempt,
				e.Member, e.Attempt)
		}
	}
}

// settledBefore says whether any member had begun to settle the delivery d, or a later one, before a time.
func settledBefore(d *GroupEvent, before int64, events []*GroupEvent) bool {
	return slices.ContainsFunc(events, func(e *GroupEvent) bool {
		return (e.Kind == Acked || e.Kind == Returned) && e.Attempt >= d.Attempt && e.Call < before
	})
}
