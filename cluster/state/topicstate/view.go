package topicstate

import (
	"iter"
	"math"

	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// TopicView is the part of a View that has the topics and their partitions.
type TopicView struct {
	timeline.Point

	largestBatch int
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

// Generation changes whenever a topic or partition is created or deleted, or the topics of a group change.
func (v *TopicView) Generation() uint64 { return v.generation }

// Topic finds a topic by name. It never finds that of an unfinished import, because the name may come from a client.
func (v *TopicView) Topic(name topic.Name) (*Topic, bool) {
	if IsImporting(name) {
		return nil, false
	}

	return btree.Get(&v.topics, name)
}

// TopicByIncarnation finds a topic by its incarnation, or returns nil. Among many topics it is faster than Topic.
func (v *TopicView) TopicByIncarnation(id topic.Incarnation) *Topic { return v.incarnations.get(id) }

// TopicCount is the number of topics.
func (v *TopicView) TopicCount() int { return btree.Len(&v.topics) }

// PartitionCount is the number of partitions of all topics.
func (v *TopicView) PartitionCount() int { return btree.Len(&v.partitions) }

// Topics yields the topics after the name from (exclusive; "" = all), in byte order of their names, until yield returns
// false.
func (v *TopicView) Topics(from string, yield func(*Topic) bool) {
	btree.From(&v.topics, topic.Name(from))(func(t *Topic) bool {
		return string(t.Name) == from || IsHidden(t.Name) || yield(t)
	})
}

// NextIncarnation returns the incarnation that the next topic or import will get. All earlier ones are lower.
func (v *TopicView) NextIncarnation() topic.Incarnation { return v.nextIncarnation }

// StoredTopics yields every topic, including those that no client can see.
func (v *TopicView) StoredTopics(yield func(*Topic) bool) {
	btree.All(&v.topics)(yield)
}

// Partition finds a partition by id.
func (v *TopicView) Partition(id topic.PartitionID) (Partition, bool) {
	p, ok := btree.Get(&v.partitions, id)
	if !ok {
		return Partition{}, false
	}
	return v.withNext(*p), true
}

// NextOffset is the Next of a partition, or 0 if it does not exist. Among many partitions it is faster than Partition.
func (v *TopicView) NextOffset(id topic.PartitionID) topic.Offset { return v.nextOffsets.get(id) }

func (v *TopicView) withNext(p Partition) Partition {
	p.Next = v.NextOffset(p.ID)
	return p
}

// Partitions yields every partition, by id.
func (v *TopicView) Partitions() iter.Seq[*Partition] {
	return func(yield func(*Partition) bool) {
		btree.All(&v.partitions)(func(p *Partition) bool { return yield(new(v.withNext(*p))) })
	}
}

// Local returns Partition.Local of a partition, or the highest possible offset if the partition does not exist.
func (v *TopicView) Local(id topic.PartitionID) topic.Offset {
	if p, ok := btree.Get(&v.partitions, id); ok {
		return p.Local()
	}
	return math.MaxInt64
}

// FutureIncarnation reports whether this cluster has yet to show the incarnation to clients. An import gets its
// incarnation at the beginning, but shows it only at the end.
func (v *TopicView) FutureIncarnation(n topic.Incarnation) bool {
	t := v.TopicByIncarnation(n)
	return field.IsFutureID(n, v.nextIncarnation) || t != nil && IsImporting(t.Name)
}

// LargestBatch returns the uncompressed size of the records of the largest batch that was ever stored.
func (v *TopicView) LargestBatch() int { return v.largestBatch }

// Counters are the numbers of a TopicView that the head of a checkpoint stores.
type Counters struct {
	Generation      uint64
	NextPartition   topic.PartitionID
	NextIncarnation topic.Incarnation
	LargestBatch    int
}

// Counters returns the current values.
func (v *TopicView) Counters() Counters {
	return Counters{v.generation, v.nextPartition, v.nextIncarnation, v.largestBatch}
}

// SumTiers returns the size of the records that only the bucket has, and the number of partitions with such records.
func (v *TopicView) SumTiers() (bytes uint64, partitions int) {

	for p := range btree.All(&v.partitions) {
		if p.Tier != nil {
			bytes += p.Tier.Bytes
			partitions++
		}
	}
	return bytes, partitions
}
