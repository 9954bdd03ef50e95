package group

import (
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/internal/state"
)

// claimTime is how long after an election a member can claim leases from an earlier leader. It is longer than
// protocol.RejoinTime, because a client reconnects less often after a long outage, and may bring finished work.
const claimTime = 30 * time.Second

// termStart holds the replicated state as it was when this node became the leader.
type termStart struct {
	view *state.View
}

// acceptClaims lets members claim leases of earlier leaders for claimTime. Then the old state is freed.
func (c *Coordinators) acceptClaims() {
	start := &termStart{view: c.options.Replica.View()}
	c.termStart.Store(start)
	time.AfterFunc(claimTime, func() { c.termStart.CompareAndSwap(start, nil) })
}

// mayInherit reports whether a member may have a record from an earlier leader. Leases are not replicated, so this
// leader must take the member's word for these (docs/decisions/0880).
func (c *coordinator) mayInherit(now time.Time, g *state.Group, r lease.Record, attempt uint64) bool {
	start := c.all.termStart.Load()
	if start == nil || g.Paused && !now.Before(c.leasesFrom) {
		return false
	}
	if _, fail := c.group(start.view); fail != nil {
		return false // The group was created or reset since.
	}

	cursor, ok := start.view.Cursor(c.id, r.Partition)
	return ok && r.Offset < start.view.Stable(r.Partition) && !cursor.Settled(r.Offset) &&
		attempt == cursor.Attempt(r.Offset).Count+1
}
