package state

import (
	"iter"
	"math"

	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// groupKey returns the key in an index of cursors. It sorts by group, so that a group's cursors are adjacent.
func (k cursorKey) groupKey() string { return pairKey(uint64(k.group), uint64(k.partition)) }

// DeadPartitions yields the partitions in which a group's Cursor.Dead is above 0, by id. They include those of topics
// that the group has left, which its settings do not name any more.
func (v *groupView) DeadPartitions(g GroupID) iter.Seq[topic.PartitionID] {
	return partitionsOfGroup(&v.deadCursors, g)
}

// partitionsOfGroup yields the part of an index of cursors that belongs to a group.
func partitionsOfGroup(index *btree.Tree[string, uint64], g GroupID) iter.Seq[topic.PartitionID] {
	return func(yield func(topic.PartitionID) bool) {
		last := pairKey(uint64(g), math.MaxUint64)
		for key, id := range btree.Entries(index, cursorKey{group: g}.groupKey()) {
			if key > last || !yield(topic.PartitionID(id)) {
				return
			}
		}
	}
}

// indexDeaths keeps the indexes in step with a change of cursors. A nil cursor is one that is not stored.
func (v *groupView) indexDeaths(key cursorKey, before, after *Cursor) {
	update := func(index *btree.Tree[string, uint64], belongs func(*Cursor) bool) {
		had := before != nil && belongs(before)
		has := after != nil && belongs(after)

		switch {
		case has && !had:
			btree.Set(index, key.groupKey(), uint64(key.partition))
		case had && !has:
			btree.Delete(index, key.groupKey())
		}
	}

	update(&v.deadCursors, func(c *Cursor) bool { return c.Dead > 0 })
	update(&v.originals, func(c *Cursor) bool { return c.deadLetters.len() > 0 })
}
