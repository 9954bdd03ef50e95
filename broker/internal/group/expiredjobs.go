package group

import (
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// SkipExpiredJobs lets the leader settle the expired jobs of a group that has no worker. A queue would otherwise keep
// them without bound, because they fill no limit. In any topic they would count as lost once retention deletes them.
// partitions are those in which the reader has found records to skip.
func (c *Coordinators) SkipExpiredJobs(reader *LagReader, g *groupstate.Group, partitions []topic.PartitionID) {
	if len(g.Spec.Filters) > 0 || !c.isIdleHere(g.ID) {
		return
	}

	command := groupstate.SettleSkipped{Group: g.Name, ID: g.ID, Resets: g.Resets}
	for _, id := range partitions {
		if jobs, ok := c.firstExpiredJobs(reader, g, id); ok && len(command.Items) < groupstate.SettleItemsMax {
			command.Items = append(command.Items, jobs)
		}
	}

	if len(command.Items) > 0 {
		// After a failure, the next sample finds the same jobs.
		c.options.Replica.Propose(state.Encode(&command), func(apply.Result, uint64, error) {})
	}
}

// isIdleHere reports whether this node leads, and has leased no record of a group.
func (c *Coordinators) isIdleHere(id topic.GroupID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.term != 0 && c.byGroup[id] == nil
}

// firstExpiredJobs returns the acknowledgement of the expired jobs at the front of a partition.
func (c *Coordinators) firstExpiredJobs(reader *LagReader, g *groupstate.Group,
	id topic.PartitionID) (_ groupstate.Settlement, ok bool) {
	// A worker may be running a job that it got from an earlier leader, or over HTTPS.
	cursor, _ := reader.view.Cursor(g.ID, id)
	if start := c.termStart.Load(); start != nil && cursor.AckFloor < start.view.Stable(id) {
		return groupstate.Settlement{}, false
	}
	for range cursor.DetachedLeases() {
		return groupstate.Settlement{}, false
	}

	// The range must include no settled record, because acknowledging it would cancel a replay.
	lag := reader.Native(g, id)
	count := min(lag.Skippable, skipMax)
	for from := range cursor.SettledAbove() {
		count = min(count, uint64(from-cursor.AckFloor))
		break
	}

	return groupstate.Settlement{Op: groupstate.SettleAck, Partition: id, Offset: cursor.AckFloor, Count: uint32(count),
		Skipped: groupstate.SkipExpired}, lag.Expires && count > 0
}
