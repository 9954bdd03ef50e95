package state

import (
	"iter"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// groupView is the part of a View that has the native groups and their cursors.
type groupView struct {
	nextGroup   GroupID
	groups      btree.Tree[topic.Name, *Group]
	cursors     btree.Tree[string, *Cursor] // by cursorKey; none in partitions that a group never touched
	deadCursors btree.Tree[string, uint64]  // the partitions of the cursors with deaths, by cursorKey.groupKey
	originals   btree.Tree[string, uint64]  // the same for the cursors that list dead letters
}

func (v *groupView) freeze() {
	btree.Freeze(&v.groups)
	btree.Freeze(&v.cursors)
	btree.Freeze(&v.deadCursors)
	btree.Freeze(&v.originals)
}

// groupMachine applies the commands that change a groupView, and restores it from a checkpoint.
type groupMachine struct {
	*groupView
	m *Machine

	changedCursors map[cursorKey]*Cursor // changed in this entry, not in the view yet
}

func (*groupMachine) in(m *Machine) *groupMachine { return &m.groups }

// Group looks a group up by name.
func (v *groupView) Group(name topic.Name) (*Group, bool) { return btree.Get(&v.groups, name) }

// Groups yields the groups after the name from (exclusive; "" = all), in byte order of their names.
func (v *groupView) Groups(from string) iter.Seq[*Group] {
	return btree.From(&v.groups, topic.Name(from+"\x00")) // the lowest key after from
}

// Cursor returns the position of a group in a partition; ok is false if the partition does not exist. It does not check
// that the group consumes the topic.
func (v *View) Cursor(g GroupID, id topic.PartitionID) (c *Cursor, ok bool) {
	part, ok := v.Partition(id)
	if !ok {
		return nil, false
	}

	if c, ok = btree.Get(&v.cursors, cursorKey{id, g}.treeKey()); !ok {
		c = &Cursor{} // A group without a stored cursor starts at the first record.
	}
	return c.trimmed(part.Low), true
}

// PartitionOffsets are some offsets of one partition, in order.
type PartitionOffsets struct {
	Partition topic.PartitionID
	Offsets   []topic.Offset
}

// StartedRecords yields, for each cursor that has any, the records that are known to have started and are not finished:
// those that wait for a retry or a replay, were interrupted, are parked, or have a detached lease.
func (v *View) StartedRecords() iter.Seq2[GroupID, PartitionOffsets] {
	return func(yield func(GroupID, PartitionOffsets) bool) {
		for treeKey, c := range btree.Entries(&v.cursors, "") {
			offsets := slices.Collect(c.PendingReplays())
			for at := range c.Attempts() {
				offsets = append(offsets, at)
			}
			for at := range c.Parked() {
				offsets = append(offsets, at)
			}
			for at := range sparseFrom(c.interrupted, 0) {
				offsets = append(offsets, at)
			}
			for at := range c.DetachedLeases() {
				offsets = append(offsets, at)
			}

			// A replayed record that has failed again is in two of the lists.
			slices.Sort(offsets)
			offsets = slices.Compact(offsets)

			key := readCursorKey(treeKey)
			if len(offsets) > 0 && !yield(key.group, PartitionOffsets{key.partition, offsets}) {
				return
			}
		}
	}
}

// HasSameGroup reports whether a native group is as in an earlier view: it was not created, altered, reset or removed,
// and none of its records were replayed.
func (v *groupView) HasSameGroup(earlier *View, name topic.Name) bool {
	if btree.Unchanged(&v.groups, &earlier.groups) {
		return true
	}

	now, _ := v.Group(name)
	then, _ := earlier.Group(name)
	return now != nil && now == then
}
