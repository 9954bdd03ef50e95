package session

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/protocol"
)

// PartitionsPerIdentity limits the partitions in all subscriptions of an identity on a node.
// Subscriptions grow when others create topics, so none ends at the limit: new partitions are left out and reported.
const PartitionsPerIdentity = 500_000

// The memory of a stream with its goroutine, and of its position in a partition.
const streamBytes, positionBytes = 8 << 10, 300

// ReservePositions reserves positions in n more partitions, or returns the limit that is reached.
func (c *Caller) ReservePositions(n int) (fail *apierror.Error) {
	switch a := c.Account; {
	case a.Partitions.Add(int64(n)) > PartitionsPerIdentity:
		fail = apierror.New(protocol.CodeLimit, fmt.Sprintf("the fixed limit partitions_per_identity (%d) is reached; "+
			"close a subscription first, or use narrower patterns", PartitionsPerIdentity)).WithLimit("partitions_per_identity")
	case !a.streams.TryAcquire(n * positionBytes):
		fail = noMemory(c, "subscriptions")
	default:
		return nil
	}
	c.Account.Partitions.Add(int64(-n))
	return fail
}

// ReleasePositions undoes Caller.ReservePositions.
func (a *Account) ReleasePositions(n int) {
	a.Partitions.Add(int64(-n))
	a.streams.Release(n * positionBytes)
}

// assignmentsRoom is how many partitions a SUBSCRIBED can still list.
type assignmentsRoom struct{ count, bytes int }

const (
	assignmentsBytes = 1 << 20 // the limit for all assignments of a SUBSCRIBED
	assignmentBytes  = 45      // the size of one assignment without its topic's name
)

// assignmentRoom is the space in SUBSCRIBED for partitions that the client has no position in.
func (s *subscription) assignmentRoom(m *protocol.Subscribe) *assignmentsRoom {
	r := &assignmentsRoom{s.caller.Node.Limits.PartitionsPerSubscription - len(m.Cursors), assignmentsBytes}
	for i := range m.Cursors {
		r.bytes -= assignmentBytes + len(m.Cursors[i].Topic)
	}
	return r
}

// take counts one more assignment, and reports whether it fits.
func (r *assignmentsRoom) take(key cursorKey) bool {
	r.count--
	r.bytes -= assignmentBytes + len(key.name)
	return r.count >= 0 && r.bytes >= 0
}

// exceeded returns the error for an assignment that did not fit.
func (r *assignmentsRoom) exceeded(l *Limits) *apierror.Error {
	const key, remedy = "partitions_per_subscription", "use several subscriptions with narrower patterns"
	if r.bytes >= 0 {
		return l.reached(key, remedy)
	}

	return apierror.New(protocol.CodeLimit,
		"the list of the subscription's partitions exceeds the fixed limit of 1 MiB; "+remedy).WithLimit(key)
}
