package group

import (
	"maps"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state"
)

// runningRecords returns, by group, the records that workers are known to have started. Only the leader has any.
func (c *Coordinators) runningRecords() map[state.GroupID][]state.Position {
	c.mu.Lock()
	coordinators := slices.Collect(maps.Values(c.byGroup))
	c.mu.Unlock()

	running := map[state.GroupID][]state.Position{}
	for _, coord := range coordinators {
		coord.mu.Lock()
		for r := range coord.table.Started() {
			running[coord.id] = append(running[coord.id], state.Position{Partition: r.Partition, Offset: r.Offset})
		}
		coord.mu.Unlock()
	}
	return running
}
