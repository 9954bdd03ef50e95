package group

import (
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol"
)

// claimTime is how long after an election a member can claim leases from an earlier leader. It is longer than
// protocol.RejoinTime, because a client reconnects less often after a long outage, and may bring finished work.
const claimTime = 30 * time.Second

// termStart holds the replicated state as it was when this node became the leader.
type termStart struct {
	at   time.Time
	view *state.View
}

// acceptClaims lets members claim leases of earlier leaders for claimTime. Then the old state is freed.
func (c *Coordinators) acceptClaims() {
	start := &termStart{at: time.Now(), view: c.options.Replica.View()}
	c.termStart.Store(start)
	time.AfterFunc(claimTime, func() { c.termStart.CompareAndSwap(start, nil) })
}

// withholdInherited keeps a new coordinator from leasing the records that an earlier leader may have leased, so that
// members get time to claim them.
func (c *coordinator) withholdInherited() {
	start := c.all.termStart.Load()
	if start == nil {
		return
	}
	if _, fail := c.group(start.view); fail != nil {
		return // The group was created or reset since.
	}

	c.claimsUntil = start.at.Add(protocol.RejoinTime)
	if time.Now().Before(c.claimsUntil) {
		c.table.Withhold(start.view.Stable)
	}
}

// awaitClaimsLocked frees the withheld records once their time is up, or no further claim can come. It returns when to
// call it again; zero means never.
func (c *coordinator) awaitClaimsLocked(now time.Time, view *state.View) time.Time {
	if !c.table.Withholds() {
		return time.Time{}
	}
	if now.Before(c.claimsUntil) && c.table.AwaitsClaims(c.claimsUntil, c.source(view)) {
		return c.claimsUntil
	}

	c.table.EndWithholding()
	return time.Time{}
}

// mayOvertake reports whether a group may lease new records while it is unknown who has the older ones.
func mayOvertake(spec *protocol.GroupSpec) bool {
	return spec.Order != protocol.OrderKey && spec.MaxInFlight == 0
}

// mayInherit reports whether a member may have a record from an earlier leader. Leases are not replicated, so this
// leader must take the member's word for these (docs/internals/groups.md).
func (c *coordinator) mayInherit(now time.Time, g *groupstate.Group, r lease.Record, attempt uint64) bool {
	start := c.all.termStart.Load()
	if start == nil || g.Paused && !now.Before(c.claimsUntil) {
		return false
	}
	if _, fail := c.group(start.view); fail != nil {
		return false // The group was created or reset since.
	}

	cursor, ok := start.view.Cursor(c.id, r.Partition)
	return ok && r.Offset < start.view.Stable(r.Partition) && !cursor.Settled(r.Offset) &&
		attempt == cursor.Attempt(r.Offset).Count+1
}
