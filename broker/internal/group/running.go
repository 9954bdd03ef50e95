package group

import (
	"maps"
	"slices"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// runningRecords returns, by group, the records that workers are known to have started. Only the leader has any.
func (c *Coordinators) runningRecords() map[topic.GroupID][]topic.Position {
	c.mu.Lock()
	coordinators := slices.Collect(maps.Values(c.byGroup))
	c.mu.Unlock()

	running := map[topic.GroupID][]topic.Position{}
	for _, coord := range coordinators {
		coord.mu.Lock()
		for r := range coord.table.Started() {
			running[coord.id] = append(running[coord.id], topic.Position{Partition: r.Partition, Offset: r.Offset})
		}
		coord.mu.Unlock()
	}
	return running
}
