package group

import (
	"github.com/waxwing-mq/waxwing/broker/internal/group/lease"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// leaseIndexes chooses the raft index that a member's node must apply before it delivers a lease.
//
// The newest index is always safe. But a node that is a second behind would then wait a second for each lease, even
// for records that it has had for hours. So a first delivery names an earlier index at which the record existed.
type leaseIndexes struct {
	rules deliveryRules // the rules that were in force at all indexes in ends
	ends  map[topic.PartitionID]endAtIndex
}

// deliveryRules identifies what the member's node needs to know for a first delivery, besides the record.
type deliveryRules struct {
	policy, revocations uint64
	topics              uint64
	group               *groupstate.Group
}

// endAtIndex says that all records below end were readable at a raft index.
type endAtIndex struct {
	end   topic.Offset
	index uint64
}

// choose returns the index for ranges that are leased in a view.
func (l *leaseIndexes) choose(view *state.View, g *groupstate.Group, ranges []lease.Range) (index uint64) {
	rules := deliveryRules{view.Policy().Version, view.RevocationVersion(), view.Generation(), g}
	if rules != l.rules {
		l.rules = rules
		l.ends = map[topic.PartitionID]endAtIndex{}
	}

	for _, leased := range ranges {
		// The node must know that a record has started before. Otherwise it would drop it after its time to live.
		cursor, ok := view.Cursor(g.ID, leased.Partition)
		if leased.Attempt > 1 || ok && cursor.RedeliversFrom(leased.Offset) {
			return view.Applied()
		}

		known := l.ends[leased.Partition]
		if known.end < leased.Offset+topic.Offset(leased.Count) {
			known = endAtIndex{view.Stable(leased.Partition), view.Applied()}
			l.ends[leased.Partition] = known
		}
		index = max(index, known.index)
	}
	return index
}
