package state

import (
	"iter"
	"math"

	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// topicView is the part of a View that has the topics and their partitions.
type topicView struct {
	generation   uint64
	topicChanges []TopicChange // those of the latest generations

	nextPartition   topic.PartitionID
	nextIncarnation topic.Incarnation
	topics          btree.Tree[topic.Name, *Topic]
	topicsBySegment btree.Tree[string, *Topic] // by segmentHashes and incarnation
	incarnations    idTable[topic.Incarnation, *Topic]
	partitions      btree.Tree[topic.PartitionID, *Partition] // Next is not set here; see nextOffsets
	nextOffsets     idTable[topic.PartitionID, topic.Offset]  // separate because every publish changes them
}

func (v *topicView) freeze() {
	btree.Freeze(&v.topics)
	btree.Freeze(&v.topicsBySegment)
	v.incarnations.freeze()
	btree.Freeze(&v.partitions)
	v.nextOffsets.freeze()
}

// topicMachine applies the commands that change a topicView, and restores it from a checkpoint.
type topicMachine struct {
	*topicView
	m *Machine
}

func (*topicMachine) in(m *Machine) *topicMachine { return &m.topics }

// Partition is one partition and its readable range [Low, Next).
type Partition struct {
	ID          topic.PartitionID
	Topic       topic.Name
	Incarnation topic.Incarnation
	Index       uint32       // its number in the topic, from 0
	Low         topic.Offset // first readable offset
	Next        topic.Offset // offset that the next record gets
	Tier        *Tier        // nil if the disks have all its records
	Cleaning
}

// Generation changes whenever a topic or partition is created or deleted, or the topics of a group change.
func (v *topicView) Generation() uint64 { return v.generation }

// Topic finds a topic by name. It never finds that of an unfinished import, because the name may come from a client.
func (v *topicView) Topic(name topic.Name) (*Topic, bool) {
	if isImporting(name) {
		return nil, false
	}

	return btree.Get(&v.topics, name)
}

// TopicByIncarnation finds a topic by its incarnation, or returns nil. Among many topics it is faster than Topic.
func (v *topicView) TopicByIncarnation(id topic.Incarnation) *Topic { return v.incarnations.get(id) }

// putTopic adds a topic, or replaces it.
func (v *topicView) putTopic(t *Topic) {
	btree.Set(&v.topics, t.Name, t)
	v.indexTopic(t)
	setByID(&v.incarnations, t.Incarnation, t)
}

// TopicCount is the number of topics.
func (v *topicView) TopicCount() int { return btree.Len(&v.topics) }

// PartitionCount is the number of partitions of all topics.
func (v *topicView) PartitionCount() int { return btree.Len(&v.partitions) }

// Topics yields the topics after the name from (exclusive; "" = all), in byte order of their names, until yield returns
// false.
func (v *topicView) Topics(from string, yield func(*Topic) bool) {
	btree.From(&v.topics, topic.Name(from))(func(t *Topic) bool {
		return string(t.Name) == from || IsHidden(t.Name) || yield(t)
	})
}

// NextIncarnation returns the incarnation that the next topic or import will get. All earlier ones are lower.
func (v *topicView) NextIncarnation() topic.Incarnation { return v.nextIncarnation }

// StoredTopics yields every topic, including those that no client can see.
func (v *topicView) StoredTopics(yield func(*Topic) bool) {
	btree.All(&v.topics)(yield)
}

// Partition finds a partition by id.
func (v *topicView) Partition(id topic.PartitionID) (Partition, bool) {
	p, ok := btree.Get(&v.partitions, id)
	if !ok {
		return Partition{}, false
	}
	return v.withNext(*p), true
}

// NextOffset is the Next of a partition, or 0 if it does not exist. Among many partitions it is faster than Partition.
func (v *topicView) NextOffset(id topic.PartitionID) topic.Offset { return v.nextOffsets.get(id) }

func (v *topicView) withNext(p Partition) Partition {
	p.Next = v.NextOffset(p.ID)
	return p
}

// Partitions yields every partition, by id.
func (v *topicView) Partitions() iter.Seq[*Partition] {
	return func(yield func(*Partition) bool) {
		btree.All(&v.partitions)(func(p *Partition) bool { return yield(new(v.withNext(*p))) })
	}
}

// Local returns Partition.Local of a partition, or the highest possible offset if the partition does not exist.
func (v *topicView) Local(id topic.PartitionID) topic.Offset {
	if p, ok := btree.Get(&v.partitions, id); ok {
		return p.Local()
	}
	return math.MaxInt64
}

// FutureIncarnation reports whether this cluster has yet to show the incarnation to clients. An import gets its
// incarnation at the beginning, but shows it only at the end.
func (v *topicView) FutureIncarnation(n topic.Incarnation) bool {
	t := v.TopicByIncarnation(n)
	return isFutureID(n, v.nextIncarnation) || t != nil && isImporting(t.Name)
}
