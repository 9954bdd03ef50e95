package groupstate

import (
	"iter"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/importstate"
	"github.com/waxwing-mq/waxwing/cluster/state/txnstate"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// GroupView is the part of a View that has the groups of both kinds, and their attachments to queues. It includes the
// views that its rules read.
type GroupView struct {
	txnstate.TransactionView
	importstate.ImportView

	nextGroup   topic.GroupID
	groups      btree.Tree[topic.Name, *Group]
	cursors     btree.Tree[string, *Cursor] // by cursorKey; none in partitions that a group never touched
	deadCursors btree.Tree[string, uint64]  // the partitions of the cursors with deaths, by cursorKey.groupKey
	originals   btree.Tree[string, uint64]  // the same for the cursors that list dead letters

	byDeadLetterTopic btree.Tree[string, *Group] // the groups that have one, by deadLetterKey

	kafkaGroups btree.Tree[topic.Name, *KafkaGroup]
	attachments attachments
	positions   btree.Tree[string, *StagePositions] // by import and number
}

// NextGroupID returns the id that the next native group will get.
func (v *GroupView) NextGroupID() topic.GroupID { return v.nextGroup }

// OnlyGroups returns a view with only the Point, the Generation and the native groups.
func (v *GroupView) OnlyGroups() GroupView {
	return GroupView{TopicView: v.WithoutTopics(), groups: v.groups, byDeadLetterTopic: v.byDeadLetterTopic}
}

// Group looks a group up by name.
func (v *GroupView) Group(name topic.Name) (*Group, bool) { return btree.Get(&v.groups, name) }

// Groups yields the groups after the name from (exclusive; "" = all), in byte order of their names.
func (v *GroupView) Groups(from string) iter.Seq[*Group] {
	return btree.From(&v.groups, topic.Name(from+"\x00")) // the lowest key after from
}

// Cursor returns the position of a group in a partition; ok is false if the partition does not exist. It does not check
// that the group consumes the topic.
func (v *GroupView) Cursor(g topic.GroupID, id topic.PartitionID) (c *Cursor, ok bool) {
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
func (v *GroupView) StartedRecords() iter.Seq2[topic.GroupID, PartitionOffsets] {
	return func(yield func(topic.GroupID, PartitionOffsets) bool) {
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
func (v *GroupView) HasSameGroup(earlier *GroupView, name topic.Name) bool {
	if btree.Unchanged(&v.groups, &earlier.groups) {
		return true
	}

	now, _ := v.Group(name)
	then, _ := earlier.Group(name)
	return now != nil && now == then
}
