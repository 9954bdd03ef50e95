package group

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/broker/internal/readbudget"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol"
)

// The memory of a running coordinator, of each of its partitions, and what it may always use for single records.
const coordinatorBytes, partitionBytes, recordsBytesMin = 8 << 10, 500, 8 << 10

// How long a coordinator is kept without members and leases. Only it knows the suspects of a crash, so with these it
// outlasts the pause before a worker's next start.
const idleFor, idleForSuspects = time.Minute, time.Hour

// Share counts bytes for an identity, and returns what it holds and how much more it may take. That can be negative.
type Share func(bytes int) (held, room int)

// chargeLocked counts what the coordinator holds with so many partitions, and returns the room that is left. Single
// records only use the first half of a share, so that they keep no other group of the identity from starting.
func (c *coordinator) chargeLocked(partitions int) int {
	records := c.table.RecordBytes()
	bytes := coordinatorBytes + partitions*partitionBytes + max(records, recordsBytesMin)
	held, room := c.share(bytes - c.charged)
	c.charged = bytes
	c.spare = max((room-held)/2, recordsBytesMin-records)
	c.table.Short = c.spare < lease.LeaseBytesMax
	c.overdrawn = room < 0
	return room
}

// mayLeaseLocked returns how many more records the memory allows a member. One that has none can always get one.
// Each take is a new member, so beyond the share it counts with those of its identity.
func (c *coordinator) mayLeaseLocked(m *member) int {
	if n := c.spare / lease.LeaseBytesMax; n > 0 || c.holdsLocked(m) {
		return max(n, 0)
	}
	if taken, _ := c.table.Held(holderName(m.Principal)); taken > 0 && c.overdrawn {
		return 0
	}
	return 1
}

// followTopicsLocked adopts the partitions that the group has now, if there is memory for them.
func (c *coordinator) followTopicsLocked(view *state.View, g *state.Group, watch *partitionWatch) *apierror.Error {
	watch.generation = view.Generation()
	lists := partitionLists(view, g)
	count, same := watch.compare(lists)
	if same {
		return nil
	}

	if c.chargeLocked(count) < 0 && count > len(watch.waiters) {
		return apierror.Rejected(protocol.CodeLimit, fmt.Sprintf("group %s has %d partitions, and the groups that %s "+
			"consumes take up its share of the leader's memory; consume fewer groups at a time, give them fewer topics, "+
			"or give the nodes more memory", c.name, count, c.payer)).WithLimit("group_memory")
	}

	watch.reset(view, lists)
	c.table.SetParts(lists, c.source(view))
	return nil
}

// idleLocked returns until when a coordinator without members and leases is kept. It is zero if there are some.
func (c *coordinator) idleLocked(now time.Time) time.Time {
	switch {
	case len(c.members)+c.table.InFlight() > 0:
		c.idleUntil = time.Time{}
	case !c.idleUntil.IsZero():
	case c.table.HasSuspects():
		c.idleUntil = now.Add(idleForSuspects)
	default:
		c.idleUntil = now.Add(idleFor)
	}
	return c.idleUntil
}

// readBuffers holds the buffers of reads. A reader has one only while it has a reservation, so idle groups keep none.
var readBuffers = sync.Pool{New: func() any { return new([]byte) }}

// reserveRead waits for memory to read records of the group. It fails if the coordinator has ended meanwhile.
func (c *coordinator) reserveRead(bytes int) (*readbudget.Reservation, *apierror.Error) {
	c.mu.Lock()
	payer := c.payer
	c.mu.Unlock()

	// The wait needs no deadline: those ahead only wait for the disk and the log, and ended coordinators skip their read.
	memory := c.options.Reads.For(string(payer), bytes)
	memory.Acquire(context.Background())

	c.mu.Lock()
	closed := c.closed
	c.mu.Unlock()
	if closed != nil {
		memory.Release()
		return nil, closed
	}
	return memory, nil
}
