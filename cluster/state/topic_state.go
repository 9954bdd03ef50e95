package state

import (
	"iter"
	"math"

	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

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
func (v *View) Generation() uint64 { return v.generation }

// Topic finds a topic by name. It never finds that of an unfinished import, because the name may come from a client.
func (v *View) Topic(name topic.Name) (*Topic, bool) {
	if isImporting(name) {
		return nil, false
	}

	return btree.Get(&v.topics, name)
}

// TopicByIncarnation finds a topic by its incarnation, or returns nil. Among many topics it is faster than Topic.
func (v *View) TopicByIncarnation(id topic.Incarnation) *Topic { return v.incarnations.get(id) }

// putTopic adds a topic, or replaces it.
func (v *View) putTopic(t *Topic) {
	btree.Set(&v.topics, t.Name, t)
	v.indexTopic(t)
	setByID(&v.incarnations, t.Incarnation, t)
}

// TopicCount is the number of topics.
func (v *View) TopicCount() int { return btree.Len(&v.topics) }

// PartitionCount is the number of partitions of all topics.
func (v *View) PartitionCount() int { return btree.Len(&v.parts) }

// Topics yields the topics after the name from (exclusive; "" = all), in byte order of their names, until yield returns
// false.
func (v *View) Topics(from string, yield func(*Topic) bool) {
	btree.From(&v.topics, topic.Name(from))(func(t *Topic) bool {
		return string(t.Name) == from || IsHidden(t.Name) || yield(t)
	})
}

// NextIncarnation returns the incarnation that the next topic or import will get. All earlier ones are lower.
func (v *View) NextIncarnation() topic.Incarnation { return v.nextIncarnation }

// StoredTopics yields every topic, including those that no client can see.
func (v *View) StoredTopics(yield func(*Topic) bool) {
	btree.All(&v.topics)(yield)
}

// Partition finds a partition by id.
func (v *View) Partition(id topic.PartitionID) (Partition, bool) {
	p, ok := btree.Get(&v.parts, id)
	if !ok {
		return Partition{}, false
	}
	return v.withNext(*p), true
}

// NextOffset is the Next of a partition, or 0 if it does not exist. Among many partitions it is faster than Partition.
func (v *View) NextOffset(id topic.PartitionID) topic.Offset { return v.nextOffsets.get(id) }

func (v *View) withNext(p Partition) Partition {
	p.Next = v.NextOffset(p.ID)
	return p
}

// Partitions yields every partition, by id.
func (v *View) Partitions() iter.Seq[*Partition] {
	return func(yield func(*Partition) bool) {
		btree.All(&v.parts)(func(p *Partition) bool { return yield(new(v.withNext(*p))) })
	}
}

// Local returns Partition.Local of a partition, or the highest possible offset if the partition does not exist.
func (v *View) Local(id topic.PartitionID) topic.Offset {
	if p, ok := btree.Get(&v.parts, id); ok {
		return p.Local()
	}
	return math.MaxInt64
}

// FutureIncarnation reports whether this cluster has yet to show the incarnation to clients. An import gets its
// incarnation at the beginning, but shows it only at the end.
func (v *View) FutureIncarnation(n topic.Incarnation) bool {
	t := v.TopicByIncarnation(n)
	return isFutureID(n, v.nextIncarnation) || t != nil && isImporting(t.Name)
}
