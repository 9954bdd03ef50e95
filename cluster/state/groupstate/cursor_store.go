package groupstate

import (
	"encoding/binary"
	"iter"
	"math"

	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// cursorKey identifies the cursor of a group in a partition.
type cursorKey struct {
	partition topic.PartitionID
	group     topic.GroupID
}

// treeKey returns the key in GroupView.cursors. It sorts by partition, so that a partition's cursors are adjacent.
func (k cursorKey) treeKey() string { return field.PairKey(uint64(k.partition), uint64(k.group)) }

func readCursorKey(key string) cursorKey {
	b := []byte(key)
	return cursorKey{topic.PartitionID(binary.BigEndian.Uint64(b)), topic.GroupID(binary.BigEndian.Uint64(b[8:]))}
}

// peekCursor returns a group's cursor for reading. known is false if the group has none yet.
func (k *Checker) peekCursor(g *Group, part *topicstate.LivePartition) (c *Cursor, known bool) {
	key := cursorKey{part.ID(), g.ID}
	if c = k.changedCursors[key]; c != nil {
		return c, true
	}

	if c, known = btree.Get(&k.cursors, key.treeKey()); !known {
		c = &Cursor{}
	}
	return c.trimmed(part.Low()), known
}

// editCursor returns a copy of a group's cursor that the current entry may change. An entry copies each cursor only
// once; flushCursors puts the copies into the view.
func (m *Machine) editCursor(g *Group, part *topicstate.LivePartition) *Cursor {
	key := cursorKey{part.ID(), g.ID}
	if c := m.changedCursors[key]; c != nil {
		return c
	}

	c, _ := m.peekCursor(g, part)
	c = c.copy()
	m.changedCursors[key] = c
	return c
}

// flushCursors puts the cursors that the entry changed into the view.
func (m *Machine) flushCursors() {
	if len(m.changedCursors) == 0 {
		return
	}

	for key, c := range m.changedCursors {
		at := key.treeKey()
		old, _ := btree.Get(&m.cursors, at)
		m.noteLoss(old, c)
		btree.Set(&m.cursors, at, c)
		m.indexDeaths(key, old, c)
		m.usage.replaceCursor(key, old, c)
	}
	clear(m.changedCursors)
}

// setPositions moves the cursors of a group, within the readable range of each partition. It keeps the counters, and
// the dead records below the new position; those above it will be delivered again anyway. fresh says that the
// partitions are new to the group.
func (m *Machine) setPositions(g *Group, starts []topic.Position, fresh bool) {
	consumes := matcherOf(&g.Spec)
	for _, s := range starts {
		part := m.parts.Find(s.Partition)
		if part == nil || !consumes(part.Topic()) {
			continue
		}

		c := m.editCursor(g, part)
		floor := min(max(s.Offset, part.Low()), part.Next())
		if fresh { // Records that retention deleted before the group got the topic do not count as lost.
			c.Lost = 0
			c.start = floor
		}

		*c = Cursor{
			AckFloor:    floor,
			Lost:        c.Lost,
			Retries:     c.Retries,
			Dead:        c.Dead,
			Replays:     c.Replays,
			Skipped:     c.Skipped,
			recentLoss:  c.recentLoss,
			start:       min(c.start, floor),
			parked:      sparseWithout(c.parked, c.edit, floor, part.Next()),
			replays:     sparseWithout(c.replays, c.edit, floor, part.Next()),
			deadLetters: sparseWithout(c.deadLetters, c.edit, floor, part.Next()),
			edit:        c.edit,
		}
	}
}

// dropCursor drops a cursor, and reports whether it existed. Call flushCursors first, or a cursor that the current
// entry has changed would come back.
func (m *Machine) dropCursor(key cursorKey) (existed bool) {
	treeKey := key.treeKey()
	c, existed := btree.Get(&m.cursors, treeKey)
	if existed {
		btree.Delete(&m.cursors, treeKey)
		m.indexDeaths(key, c, nil)
		m.usage.dropCursor(key, c)
	}
	return existed
}

// dropDeadLetterCursors drops the group's cursors in its dead-letter topic, and reports whether it had any.
func (m *Machine) dropDeadLetterCursors(g *Group) (had bool) {
	t, ok := m.Topic(g.Spec.DeadLetterTopic())
	if !ok {
		return false
	}

	for _, id := range t.Partitions {
		had = m.dropCursor(cursorKey{id, g.ID}) || had
	}
	return had
}

// cursorsOf returns the partitions in which a group has a cursor, in any order. It includes the cursors that the
// current entry has made.
func (m *Machine) cursorsOf(g *Group) (parts []*topicstate.LivePartition) {
	stored := m.usage.uses[g.ID].cursors
	for id := range stored {
		parts = append(parts, m.parts.Find(id))
	}

	for key := range m.changedCursors {
		if _, isStored := stored[key.partition]; key.group == g.ID && !isStored {
			parts = append(parts, m.parts.Find(key.partition))
		}
	}
	return parts
}

// cursorsIn is cursorsOf for all groups in one topic. Most pairs of group and partition have no cursor, so this is far
// less work than to ask for each pair.
func (k *Checker) cursorsIn(t *topicstate.Topic) map[topic.GroupID][]*topicstate.LivePartition {
	byGroup := map[topic.GroupID][]*topicstate.LivePartition{}
	for _, id := range t.Partitions {
		for treeKey := range btree.Entries(&k.cursors, cursorKey{partition: id}.treeKey()) {
			key := readCursorKey(treeKey)
			if key.partition != id {
				break
			}
			if k.changedCursors[key] == nil {
				byGroup[key.group] = append(byGroup[key.group], k.parts.Find(id))
			}
		}
	}

	for key := range k.changedCursors {
		if part := k.parts.Find(key.partition); part.Incarnation() == t.Incarnation {
			byGroup[key.group] = append(byGroup[key.group], part)
		}
	}
	return byGroup
}

// ForgetTopic drops the cursors of all groups in a removed topic.
func (m *Machine) forgetTopic(t *topicstate.Topic) {
	// Cursors that this entry has changed must be in the tree, or they would come back when the entry ends.
	m.flushCursors()

	forget := func(treeKey string, c *Cursor) bool {
		key := readCursorKey(treeKey)
		m.usage.dropCursor(key, c)
		m.indexDeaths(key, c, nil)
		return true
	}

	// Cursors are sorted by partition, so those of all groups in a partition are adjacent.
	for _, id := range t.Partitions {
		btree.DeleteBetween(&m.cursors, field.PairKey(uint64(id), 0), field.PairKey(uint64(id), math.MaxUint64), forget)
	}
}

// groupKey returns the key in an index of cursors. It sorts by group, so that a group's cursors are adjacent.
func (k cursorKey) groupKey() string { return field.PairKey(uint64(k.group), uint64(k.partition)) }

// DeadPartitions yields the partitions in which a group's Cursor.Dead is above 0, by id. They include those of topics
// that the group has left, which its settings do not name any more.
func (v *GroupView) DeadPartitions(g topic.GroupID) iter.Seq[topic.PartitionID] {
	return partitionsOfGroup(&v.deadCursors, g)
}

// OriginalPartitions yields the partitions in which a group's stored cursor lists dead letters, by id.
func (v *GroupView) OriginalPartitions(g topic.GroupID) iter.Seq[topic.PartitionID] {
	return partitionsOfGroup(&v.originals, g)
}

// partitionsOfGroup yields the part of an index of cursors that belongs to a group.
func partitionsOfGroup(index *btree.Tree[string, uint64], g topic.GroupID) iter.Seq[topic.PartitionID] {
	return func(yield func(topic.PartitionID) bool) {
		last := field.PairKey(uint64(g), math.MaxUint64)
		for key, id := range btree.Entries(index, cursorKey{group: g}.groupKey()) {
			if key > last || !yield(topic.PartitionID(id)) {
				return
			}
		}
	}
}

// indexDeaths keeps the indexes in step with a change of cursors. A nil cursor is one that is not stored.
func (v *GroupView) indexDeaths(key cursorKey, before, after *Cursor) {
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
