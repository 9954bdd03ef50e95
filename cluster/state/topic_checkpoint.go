package state

import (
	"math"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

func (t *Topic) item(f *codec.Fields) {
	codec.Str(f, &t.Name, topic.MaxBytes)
	codec.Uint(f, &t.Incarnation)
	codec.UintMax(f, &t.CreatedMs, timeMsMax)
	codec.Str(f, &t.CreatedBy, principalBytesMax)
	setting.Topic.Fields(f, &t.Spec, nil)
	codec.List(f, &t.Partitions, setting.PartitionsMax, codec.Uint[topic.PartitionID])
	partitionTimes(f, &t.AddedMs)
}

// partitionTimes visits a list with at most one log time for each partition of a topic.
func partitionTimes(f *codec.Fields, times *[]int64) {
	codec.List(f, times, setting.PartitionsMax, func(f *codec.Fields, ms *int64) { codec.UintMax(f, ms, timeMsMax) })
}

func (p *Partition) item(f *codec.Fields) {
	codec.Uint(f, &p.ID)
	codec.UintMax(f, &p.Low, math.MaxInt64)
	codec.UintMax(f, &p.Next, math.MaxInt64)
	p.Cleaning.fields(f)
}

func (v *topicView) writePartitions(w *chunkWriter) {
	w.begin(chunkPartitions)
	for p := range v.Partitions() {
		if !w.add(p.item) {
			return
		}
	}
}

func (v *topicView) writeTopics(w *chunkWriter) {
	w.begin(chunkTopics)
	v.StoredTopics(func(t *Topic) bool { return w.add(t.item) })
}

// readTopic adds a topic and lists its partitions. Their offsets follow in the chunks of partitions.
func (tm *topicMachine) readTopic(r *restorer, c *codec.Cursor) error {
	t := new(Topic)
	if !read(c, t.item) {
		return nil
	}

	// Hidden names are invalid on purpose, so that no client can use them. The schedule has exactly one partition.
	n := len(t.Partitions)
	hidden := t.Name == scheduleTopic && n == 1 || isImporting(t.Name) && t.Name == hiddenName(t.Incarnation)
	if _, err := topic.ParseName(string(t.Name)); err != nil && !hidden {
		return checkpointError("%w", err)
	}

	switch {
	case string(t.Name) <= r.lastTopic:
		return checkpointError("topic %q after %q", t.Name, r.lastTopic)
	case uint32(n) != t.Spec.Partitions || n == 0 || n > tm.m.limits.TopicPartitions:
		return checkpointError("topic %q has %d partitions and settings for %d", t.Name, n, t.Spec.Partitions)
	case !validID(t.Incarnation, tm.nextIncarnation):
		return checkpointError("topic %q has incarnation %d, the next is %d", t.Name, t.Incarnation,
			tm.nextIncarnation)
	case tm.TopicByIncarnation(t.Incarnation) != nil:
		return checkpointError("topic %q has incarnation %d, which belongs to another topic", t.Name, t.Incarnation)
	}

	r.lastTopic = string(t.Name)
	tm.putTopic(t)
	for i, id := range t.Partitions {
		if !validID(id, tm.nextPartition) || r.listedParts[id] != nil {
			return checkpointError("topic %q lists partition %d, which belongs to another topic or never existed", t.Name, id)
		}
		r.listedParts[id] = &partition{id: id, incarnation: t.Incarnation, name: t.Name, index: uint32(i)}
	}
	return nil
}

// readPartition sets the offsets of a partition that a topic has listed.
func (tm *topicMachine) readPartition(r *restorer, c *codec.Cursor) error {
	var p Partition
	if !read(c, p.item) {
		return nil
	}

	id := p.ID
	low := p.Low
	next := p.Next
	part := r.listedParts[id]
	if part == nil || id <= r.lastPartition || low > next {
		return checkpointError("partition %d from %d to %d, after partition %d: it has no topic, or it is out of order",
			id, low, next, r.lastPartition)
	}

	r.lastPartition = id
	part.low = low
	part.next = next
	part.cleaning = p.Cleaning
	tm.m.parts[id] = part
	if part.name == scheduleTopic {
		r.schedulePart = part
	}
	return nil
}
