package state

import (
	"iter"
	"math"

	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// groupKey returns the key in groupView.deadCursors. It sorts by group, so that a group's cursors are adjacent.
func (k cursorKey) groupKey() string { return pairKey(uint64(k.group), uint64(k.partition)) }

// DeadPartitions yields the partitions in which a group's Cursor.Dead is above 0, by id. They include those of topics
// that the group has left, which its settings do not name any more.
func (v *groupView) DeadPartitions(g GroupID) iter.Seq[topic.PartitionID] {
	return func(yield func(topic.PartitionID) bool) {
		last := pairKey(uint64(g), math.MaxUint64)
		for key, id := range btree.Entries(&v.deadCursors, cursorKey{group: g}.groupKey()) {
			if key > last || !yield(topic.PartitionID(id)) {
				return
			}
		}
	}
}

// indexDeaths keeps deadCursors in step with a change of cursors. A nil cursor is one that is not stored.
func (v *groupView) indexDeaths(key cursorKey, before, after *Cursor) {
	had := before != nil && before.Dead > 0
	has := after != nil && after.Dead > 0

	switch {
	case has && !had:
		btree.Set(&v.deadCursors, key.groupKey(), uint64(key.partition))
	case had && !has:
		btree.Delete(&v.deadCursors, key.groupKey())
	}
}
