package group

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/broker/internal/readbudget"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol"
)

// The memory that is charged for a coordinator.
const (
	coordinatorBytes = 8 << 10 // for the running coordinator itself
	partitionBytes   = 550     // for each of its partitions
	recordsBytesMin  = 8 << 10 // for individual records; this much is always charged, and always available
)

// How long a coordinator is kept without members and leases. Suspects and refusals exist only in its memory, so a
// coordinator with these must outlast the pause before a worker is restarted.
const idleFor, idleForSuspects = time.Minute, time.Hour

// Share charges bytes to an identity, or refunds them if bytes is negative. It returns how much the identity now holds,
// and how much more it may take. room is negative if the identity is over its share.
type Share func(bytes int) (held, room int)

// chargeLocked updates the payer's charge to the memory that the coordinator needs with the given number of partitions,
// and returns the room that the payer has left.
func (c *coordinator) chargeLocked(partitions int) int {
	records := c.table.RecordBytes()
	bytes := coordinatorBytes + partitions*partitionBytes + max(records, recordsBytesMin)
	held, room := c.share(bytes - c.charged)
	c.charged = bytes

	// Records may use only the first half of the share, so that they keep no other group of the identity from starting.
	// The share is held+room, so (room-held)/2 is what remains of that half.
	c.spare = max((room-held)/2, recordsBytesMin-records)
	c.table.SpareBytes = c.spare
	c.table.LowMemory = c.spare < lease.LeaseBytesMax
	c.overdrawn = room < 0
	return room
}

// affordableLeasesLocked returns how many more records the memory allows a member. A member without leases can get one
// even if no memory is spare, so that the group makes progress.
func (c *coordinator) affordableLeasesLocked(m *member) int {
	if n := c.spare / lease.LeaseBytesMax; n > 0 || c.holdsLocked(m) {
		return max(n, 0)
	}

	// Each take request is a new member without leases, so the exception would have no bound. Once the share is used up,
	// the detached leases of the identity count as the member's own.
	if taken, _ := c.table.Held(holderName(m.Principal)); taken > 0 && c.overdrawn {
		return 0
	}
	return 1
}

// followTopicsLocked adopts the partitions that the group has now, if there is memory for them.
func (c *coordinator) followTopicsLocked(view *state.View, g *groupstate.Group, watch *partitionWatch) *apierror.Error {
	if changed := c.topics.update(view, &g.Spec); !changed {
		return nil
	}

	lists := c.topics.partitionLists(view)
	count, same := watch.compare(lists)
	if same {
		return nil
	}

	// Only growth is refused. A group that shrinks continues even if the payer is over its share.
	if c.chargeLocked(count) < 0 && count > len(watch.waiters) {
		return apierror.Rejected(protocol.CodeLimit, fmt.Sprintf("group %s does not fit, because the groups that %s "+
			"consumes take up its share of the leader's memory; consume fewer groups at a time, give them fewer topics, "+
			"or give the nodes more memory", c.name, c.payer)).WithLimit("group_memory")
	}

	watch.reset(view, lists)
	c.table.SetPartitions(lists, c.source(view))
	c.ranks.hasNewPartitions = true
	return nil
}

// idleDeadlineLocked returns when the coordinator ends for lack of members and leases, and starts that countdown if
// necessary. It returns zero while there are members or leases.
func (c *coordinator) idleDeadlineLocked(now time.Time) time.Time {
	switch {
	case len(c.members)+c.table.InFlight() > 0:
		c.idleUntil = time.Time{}
	case !c.idleUntil.IsZero():
	case c.table.HasSuspects() || c.table.HasRefusals():
		c.idleSince = now
		c.idleUntil = now.Add(idleForSuspects)
	default:
		c.idleSince = now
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

	// The wait needs no deadline: the readers ahead in the queue wait only for the disk and the log, and ended
	// coordinators skip their read.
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
