package topicstate

import (
	"cmp"
	"math"

	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Item visits the topic as a checkpoint stores it.
func (t *Topic) Item(f *codec.Fields) {
	codec.Str(f, &t.Name, topic.MaxBytes)
	codec.Uint(f, &t.Incarnation)
	codec.UintMax(f, &t.CreatedMs, field.TimeMsMax)
	codec.Str(f, &t.CreatedBy, field.PrincipalBytesMax)
	setting.Topic.Fields(f, &t.Spec, nil)
	codec.List(f, &t.Partitions, setting.PartitionsMax, codec.Uint[topic.PartitionID])
	field.PartitionTimes(f, &t.AddedMs)
}

func (p *Partition) item(f *codec.Fields) {
	codec.Uint(f, &p.ID)
	codec.UintMax(f, &p.Low, math.MaxInt64)
	codec.UintMax(f, &p.Next, math.MaxInt64)
	p.Fields(f)
}

// WritePartitions writes the chunks of partitions.
func (v *TopicView) WritePartitions(w *checkpoint.Writer) {
	w.Begin(checkpoint.Partitions)
	for p := range v.Partitions() {
		if !w.Add(p.item) {
			return
		}
	}
}

// WriteTopics writes the chunks of topics.
func (v *TopicView) WriteTopics(w *checkpoint.Writer) {
	w.Begin(checkpoint.Topics)
	v.StoredTopics(func(t *Topic) bool { return w.Add(t.Item) })
}

// WriteTiers adds the tier of each partition to the current chunk.
func (v *TopicView) WriteTiers(w *checkpoint.Writer) {
	for p := range btree.All(&v.partitions) {
		if p.Tier != nil && !w.Add(tierItem(&p.ID, p.Tier)) {
			return
		}
	}
}

// Reader fills an empty machine from a checkpoint, one item at a time.
type Reader struct {
	m             *Machine
	partitionsMax int                                  // of one topic
	listedParts   map[topic.PartitionID]*LivePartition // all partitions that the topics list

	lastTopic     string
	lastPartition topic.PartitionID
	lastTier      topic.PartitionID
}

// NewReader returns a reader that refuses topics with more than partitionsMax partitions.
func (m *Machine) NewReader(partitionsMax int) *Reader {
	return &Reader{m: m, partitionsMax: partitionsMax, listedParts: map[topic.PartitionID]*LivePartition{}}
}

// ReadTopic adds a topic and lists its partitions. Their offsets follow in the chunks of partitions.
func (r *Reader) ReadTopic(c *codec.Cursor) error {
	t := new(Topic)
	if !checkpoint.Read(c, t.Item) {
		return nil
	}

	// Hidden names are invalid on purpose, so that no client can use them. The schedule has exactly one partition.
	n := len(t.Partitions)
	hidden := t.Name == ScheduleTopic && n == 1 || IsImporting(t.Name) && t.Name == HiddenName(t.Incarnation)
	if _, err := topic.ParseName(string(t.Name)); err != nil && !hidden {
		return checkpoint.Errorf("%w", err)
	}

	switch {
	case string(t.Name) <= r.lastTopic:
		return checkpoint.Errorf("topic %q after %q", t.Name, r.lastTopic)
	case uint32(n) != t.Spec.Partitions || n == 0 || n > r.partitionsMax:
		return checkpoint.Errorf("topic %q has %d partitions and settings for %d", t.Name, n, t.Spec.Partitions)
	case !field.ValidID(t.Incarnation, r.m.nextIncarnation):
		return checkpoint.Errorf("topic %q has incarnation %d, the next is %d", t.Name, t.Incarnation,
			r.m.nextIncarnation)
	case r.m.TopicByIncarnation(t.Incarnation) != nil:
		return checkpoint.Errorf("topic %q has incarnation %d, which belongs to another topic", t.Name, t.Incarnation)
	}

	r.lastTopic = string(t.Name)
	r.m.PutTopic(t)
	for i, id := range t.Partitions {
		if !field.ValidID(id, r.m.nextPartition) || r.listedParts[id] != nil {
			return checkpoint.Errorf("topic %q lists partition %d, which belongs to another topic or never existed", t.Name, id)
		}
		r.listedParts[id] = &LivePartition{id: id, incarnation: t.Incarnation, name: t.Name, index: uint32(i)}
	}
	return nil
}

// ReadPartition sets the offsets of a partition that a topic has listed.
func (r *Reader) ReadPartition(c *codec.Cursor) error {
	var p Partition
	if !checkpoint.Read(c, p.item) {
		return nil
	}

	id := p.ID
	low := p.Low
	next := p.Next
	part := r.listedParts[id]
	if part == nil || id <= r.lastPartition || low > next {
		return checkpoint.Errorf("partition %d from %d to %d, after partition %d: it has no topic, or it is out of order",
			id, low, next, r.lastPartition)
	}

	r.lastPartition = id
	part.low = low
	part.next = next
	part.cleaning = p.Cleaning
	r.m.byID[id] = part
	return nil
}

// ReadTier reads the tier of a partition.
func (r *Reader) ReadTier(c *codec.Cursor) error {
	var id topic.PartitionID
	t := new(tierstate.Tier)
	if !checkpoint.Read(c, tierItem(&id, t)) {
		return nil
	}

	part := r.m.byID[id]
	if part == nil || id <= r.lastTier || t.End <= part.low || t.End > part.next {
		return checkpoint.Errorf("the tier of partition %d has no partition, does not fit it, or is out of order", id)
	}

	part.tier = t
	r.lastTier = id
	return nil
}

// Finish completes the view, and checks the numbers that the head has announced.
func (r *Reader) Finish(topics, partitions uint64) error {
	// Partitions enter the view only now, because a later chunk than their own adds their tiers.
	for id, part := range r.m.byID {
		btree.Set(&r.m.partitions, id, part.snapshot())
		setByID(&r.m.nextOffsets, id, part.next)
	}

	return cmp.Or(
		checkpoint.CheckCount("topics", r.m.TopicCount(), topics),
		checkpoint.CheckCount("partitions", len(r.m.byID), partitions),
		checkpoint.CheckCount("partitions of topics", len(r.listedParts), partitions))
}

func tierItem(id *topic.PartitionID, t *tierstate.Tier) checkpoint.Item {
	return func(f *codec.Fields) { codec.Uint(f, id); t.Fields(f) }
}
