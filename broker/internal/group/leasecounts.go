package group

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// attendedFor is how long a group counts as attended after its last member has left. A worker that takes records over
// HTTPS is no member between two of its requests.
const attendedFor = 5 * time.Second

var errNoCounts = apierror.New(protocol.CodeNotLeader, "the leader does not respond")

// LeaseCounts is what only the leader knows of some native groups. A nil value knows nothing.
type LeaseCounts struct {
	attended map[topic.GroupID]protocol.GroupCount
	erased   map[topic.GroupID]uint64 // see protocol.GroupErased
}

// Of returns the counts of a group. attended is false if no worker attends to it.
func (l *LeaseCounts) Of(id topic.GroupID) (count protocol.GroupCount, attended bool) {
	if l != nil {
		count, attended = l.attended[id]
	}
	return count, attended
}

// CountLeases counts the members and leases of the groups with these ids. A node that does not lead asks the leader.
func (c *Coordinators) CountLeases(ctx context.Context, ids []uint64) (*LeaseCounts, *apierror.Error) {
	ctx, cancel := context.WithTimeout(ctx, leasesTimeout)
	defer cancel()

	all := &LeaseCounts{attended: map[topic.GroupID]protocol.GroupCount{}, erased: map[topic.GroupID]uint64{}}
	for part := range slices.Chunk(ids, protocol.LeaseCountMax) {
		var answer protocol.Message
		var err error
		link, _ := c.awaitLeader(ctx)
		if link == nil {
			answer = c.localCounts(part)
		} else {
			answer, err = link.link.Call(ctx, &protocol.LeaseCount{Groups: part})
		}

		counts, ok := answer.(*protocol.LeaseCounts)
		if err != nil || !ok {
			return nil, errNoCounts
		}

		for _, count := range counts.Groups {
			all.attended[topic.GroupID(count.ID)] = count
		}
		for _, erased := range counts.Erased {
			all.erased[topic.GroupID(erased.ID)] = erased.Jobs
		}
	}

	return all, nil
}

// count answers the CountLeases of another node.
func (r *remoteMembers) count(id uint64, m *protocol.LeaseCount) {
	ids := slices.Clone(m.Groups) // The link reuses the message.
	r.answerLater(id, errNoCounts.Message(), func() protocol.Message { return r.coordinators.localCounts(ids) })
}

// localCounts returns protocol.LeaseCounts, or an error if this node does not lead. Unlike localLeases, it creates no
// coordinator, so a group that nobody uses costs only a look-up.
func (c *Coordinators) localCounts(ids []uint64) protocol.Message {
	answer := &protocol.LeaseCounts{}
	erased := c.options.Replica.ErasedJobs()
	for _, id := range ids {
		c.mu.Lock()
		leads := c.term != 0
		coord := c.byGroup[topic.GroupID(id)]
		c.mu.Unlock()

		if !leads {
			return errNotCoordinator.Message()
		}
		if jobs := erased[topic.GroupID(id)]; time.Since(jobs.LastAt) < groupstate.LossRecentFor {
			answer.Erased = append(answer.Erased, protocol.GroupErased{ID: id, Jobs: jobs.Last})
		}
		if coord == nil {
			continue
		}

		if count, attended := coord.count(); attended {
			answer.Groups = append(answer.Groups, count)
		}
	}

	return answer
}

// count counts the members as describeMembersLocked lists them, and their leases.
func (c *coordinator) count() (_ protocol.GroupCount, attended bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	members := len(c.members)
	for name := range c.table.Holders() {
		if c.members[name] == nil {
			members++
		}
	}

	running := c.share != nil && c.closed == nil
	attended = running && (c.idleUntil.IsZero() || time.Since(c.idleSince) < attendedFor)

	// The workers of a new coordinator have had no time yet, and after an election they wait for each other's claims.
	activeSince := time.Now().Add(-stalledAfter)
	busyRanks := c.table.BusyRanks(activeSince)
	if c.startedAt.After(activeSince) {
		busyRanks = math.MaxUint64
	}

	return protocol.GroupCount{ID: uint64(c.id), Members: uint64(members), InFlight: uint64(c.table.InFlight()),
		Redeliveries: uint64(c.table.Redeliveries()), BusyRanks: busyRanks}, attended
}
