package group

import (
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// SkipExpiredJobs lets the leader settle the expired jobs of a group that has no worker. A queue would otherwise keep
// them without bound, because they fill no limit. In any topic they would count as lost once retention deletes them.
// partitions are those in which the reader has found records to skip.
func (c *Coordinators) SkipExpiredJobs(reader *LagReader, g *state.Group, partitions []topic.PartitionID) {
	if len(g.Spec.Filters) > 0 || !c.isIdleHere(g.ID) {
		return
	}

	command := state.SettleSkipped{Group: g.Name, ID: g.ID, Resets: g.Resets}
	for _, id := range partitions {
		if jobs, ok := c.firstExpiredJobs(reader, g, id); ok && len(command.Items) < state.SettleItemsMax {
			command.Items = append(command.Items, jobs)
		}
	}

	if len(command.Items) > 0 {
		// After a failure, the next sample finds the same jobs.
		c.options.Replica.Propose(state.Encode(&command), func(state.Result, uint64, error) {})
	}
}

// isIdleHere reports whether this node leads, and has leased no record of a group.
func (c *Coordinators) isIdleHere(id state.GroupID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.term != 0 && c.byGroup[id] == nil
}

// firstExpiredJobs returns the acknowledgement of the expired jobs at the front of a partition.
func (c *Coordinators) firstExpiredJobs(reader *LagReader, g *state.Group,
	id topic.PartitionID) (_ state.Settlement, ok bool) {
	// A worker may be running a job that it got from an earlier leader, or over HTTPS.
	cursor, _ := reader.view.Cursor(g.ID, id)
	if start := c.termStart.Load(); start != nil && cursor.AckFloor < start.view.Stable(id) {
		return state.Settlement{}, false
	}
	for range cursor.DetachedLeases() {
		return state.Settlement{}, false
	}

	// The range must include no settled record, because acknowledging it would cancel a replay.
	lag := reader.Native(g, id)
	count := min(lag.Skippable, skipMax)
	for from := range cursor.SettledAbove() {
		count = min(count, uint64(from-cursor.AckFloor))
		break
	}

	return state.Settlement{Op: state.SettleAck, Partition: id, Offset: cursor.AckFloor, Count: uint32(count),
		Skipped: state.SkipExpired}, lag.Expires && count > 0
}
