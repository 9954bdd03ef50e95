package topicstate

import (
	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Machine changes a TopicView. It checks nothing, because the commands about topics also concern other subjects.
type Machine struct{ Appender }

// New returns a machine for a view that has no partitions yet.
func New(v *TopicView) *Machine {
	return &Machine{Appender{TopicView: v, Live: Live{map[topic.PartitionID]*LivePartition{}}}}
}

// Freeze prepares the view for being copied.
func (m *Machine) Freeze() {
	btree.Freeze(&m.topics)
	btree.Freeze(&m.topicsBySegment)
	m.incarnations.freeze()
	btree.Freeze(&m.partitions)
	m.nextOffsets.freeze()
}

// Flush copies the changed partitions into the view, once per entry.
func (m *Machine) Flush() {
	for _, part := range m.dirty {
		part.dirty = false
		if m.byID[part.id] == part { // The same entry may have deleted the partition.
			btree.Set(&m.partitions, part.id, part.snapshot())
		}
	}

	clear(m.dirty)
	m.dirty = m.dirty[:0]
}

// SetCounters replaces the Counters.
func (m *Machine) SetCounters(c Counters) {
	m.generation = c.Generation
	m.nextPartition = c.NextPartition
	m.nextIncarnation = c.NextIncarnation
	m.largestBatch = c.LargestBatch
}

// NewIncarnation hands out an incarnation that no topic has had.
func (m *Machine) NewIncarnation() topic.Incarnation {
	id := m.nextIncarnation
	m.nextIncarnation++
	return id
}

// AddPartitions creates the partitions that t lacks.
func (m *Machine) AddPartitions(t *Topic) {
	ids := make([]topic.PartitionID, len(t.Partitions), t.Spec.Partitions)
	copy(ids, t.Partitions)
	for uint32(len(ids)) < t.Spec.Partitions {
		part := &LivePartition{
			id:          m.nextPartition,
			incarnation: t.Incarnation,
			name:        t.Name,
			index:       uint32(len(ids)),
		}

		m.nextPartition++
		m.byID[part.id] = part
		btree.Set(&m.partitions, part.id, part.snapshot())
		ids = append(ids, part.id)
	}

	t.Partitions = ids
}

// PutTopic adds a topic, or replaces it.
func (m *Machine) PutTopic(t *Topic) {
	btree.Set(&m.topics, t.Name, t)
	m.indexTopic(t)
	setByID(&m.incarnations, t.Incarnation, t)
}

// Reveal replaces a hidden topic with t, which has the same partitions and a name that clients can see.
func (m *Machine) Reveal(hidden topic.Name, t *Topic) {
	// The view gets the partitions at once, because later commands of this entry look up their topic by its name.
	for _, id := range t.Partitions {
		part := m.byID[id]
		part.name = t.Name
		btree.Set(&m.partitions, id, part.snapshot())
	}

	btree.Delete(&m.topics, hidden)
	m.PutTopic(t)
	m.NextGeneration(PartitionsAdded(t, 0))
}

// Remove removes a topic and its partitions.
func (m *Machine) Remove(t *Topic) {
	btree.Delete(&m.topics, t.Name)
	m.unindexTopic(t)
	setByID(&m.incarnations, t.Incarnation, nil)

	for _, id := range t.Partitions {
		delete(m.byID, id)
		btree.Delete(&m.partitions, id)
		setByID(&m.nextOffsets, id, 0)
	}
	m.NextGeneration(topicRemoved(t))
}

// RaiseLow deletes the records of a partition below an offset, which must be between its Low and its Next.
func (m *Machine) RaiseLow(part *LivePartition, low topic.Offset) {
	part.low = low
	m.SetTier(part, part.tier.Trimmed(low))
}

// SetTier replaces the tier of a partition. It is nil if the disks have all records.
func (m *Machine) SetTier(part *LivePartition, t *tierstate.Tier) {
	part.tier = t
	m.markDirty(part)
}
