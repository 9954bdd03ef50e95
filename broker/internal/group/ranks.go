package group

import (
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// tableRanks is what the lease table was last told about the ranks of a group.
type tableRanks struct {
	patterns         []string // as in the group's settings
	hasNewPartitions bool     // The table has got partitions since.
}

// followRanksLocked tells the table the rank of each partition, if the setting or the partitions have changed.
func (c *coordinator) followRanksLocked(view *state.View, spec *protocol.GroupSpec) {
	mustPlace := c.ranks.hasNewPartitions && len(spec.Ranks) > 0
	if !mustPlace && slices.Equal(c.ranks.patterns, spec.Ranks) {
		return
	}

	c.ranks = tableRanks{patterns: spec.Ranks}
	c.table.SetRanks(len(spec.Ranks)+1, func(id topic.PartitionID) int {
		p, _ := view.Partition(id)
		return spec.RankOf(p.Topic)
	})
}

// RankPattern returns the entry of a rank in the setting ranks, or "" for the rank of all other topics.
func RankPattern(spec *protocol.GroupSpec, rank int) string {
	if rank < len(spec.Ranks) {
		return spec.Ranks[rank]
	}
	return ""
}
