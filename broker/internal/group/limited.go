package group

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/protocol"
)

const (
	// limitShownFor is how long a limit is shown after it has last held a group back.
	limitShownFor = 30 * time.Second

	// limitedGroupsNamed is how many groups Limited names.
	limitedGroupsNamed = 3
)

// These limits refuse nothing, so no client learns of them from an error.
var (
	errLeaseMemory = apierror.Rejected(protocol.CodeLimit, "members get fewer records than they ask for, because the "+
		"groups that their identity consumes take up its share of the leader's memory; hold fewer records at once, "+
		"or give the nodes more memory").WithLimit("group_memory")
	errQueuedRecords = apierror.Rejected(protocol.CodeLimit, "a partition is not read further, because too many "+
		"records wait behind earlier ones with their key; settle the oldest ones").WithLimit("queued_records")
	errGivenBackRecords = apierror.Rejected(protocol.CodeLimit, "a partition is not read further, because too many "+
		"of its records reach no member; for dead letters, give a member `consume` on the topics that they came from; "+
		"for other records, see: waxwing storage status").WithLimit("given_back_records")
)

// lastLimit is the limit that has last held a group back.
type lastLimit struct {
	fail *apierror.Error
	at   time.Time

	lastDue time.Time // Refused records are held back until then.
}

// current returns the limit, or nil if that was long ago.
func (l lastLimit) current() *apierror.Error {
	if time.Since(l.at) > limitShownFor && time.Since(l.lastDue) > limitShownFor {
		return nil
	}
	return l.fail
}

func (c *coordinator) noteLimitLocked(now time.Time, fail *apierror.Error) {
	c.limit.fail = fail
	c.limit.at = now
}

// refuseLocked lets a record wait because a limit has refused its settlement.
func (c *coordinator) refuseLocked(now time.Time, r lease.Record) {
	due := c.table.Refuse(now, r)
	if due.After(c.limit.lastDue) {
		c.limit.lastDue = due
	}
}

// noteSlowdownLocked notes a limit that only slows the group down, and counts it at most once a second.
func (c *coordinator) noteSlowdownLocked(now time.Time, fail *apierror.Error) {
	if now.Sub(c.limit.at) >= time.Second {
		c.options.Failed(fail)
		c.noteLimitLocked(now, fail)
	}
}

// Limited says which groups a limit holds back, for people. It is empty if there is none, or this node does not lead.
func (c *Coordinators) Limited() string {
	c.mu.Lock()
	coordinators := slices.Collect(maps.Values(c.byGroup))
	c.mu.Unlock()

	var groups []string
	for _, coord := range coordinators {
		coord.mu.Lock()
		fail := coord.limit.current()
		coord.mu.Unlock()

		if fail != nil {
			groups = append(groups, fmt.Sprintf("%s (%s)", coord.name, fail.Limit()))
		}
	}

	slices.Sort(groups)
	if more := len(groups) - limitedGroupsNamed; more > 0 {
		groups = append(groups[:limitedGroupsNamed], fmt.Sprintf("and %d more", more))
	}
	return strings.Join(groups, ", ")
}
