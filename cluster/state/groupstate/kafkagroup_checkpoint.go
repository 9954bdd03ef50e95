package groupstate

import (
	"math"

	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Tags of items in a chunk of Kafka groups.
const (
	kafkaGroupTag  = 0
	kafkaMemberTag = 1
	kafkaOffsetTag = 2
	kafkaStagedTag = 3

	kafkaConsumedOffsetTag = 4
	kafkaConsumedStagedTag = 5
	kafkaConsumerGroupTag  = 6
)

// tagField visits the tag of an offset. The choice between the two tags stores CommittedOffset.consumed.
func (o *CommittedOffset) tagField(f *codec.Fields, plain, consumed uint64) {
	got := plain
	if o.consumed {
		got = consumed
	}

	codec.Uint(f, &got)
	f.Require(got == plain || got == consumed, codec.ErrRange)
	if f.Reading() {
		o.consumed = got == consumed
	}
}

// item visits a group. To read one, set its Type from the tag first.
func (g *KafkaGroup) item(f *codec.Fields) {
	if g.Type == KafkaConsumerGroup {
		checkpoint.Tag(f, kafkaConsumerGroupTag)
		codec.Uint(f, &g.Revision)
	} else {
		checkpoint.Tag(f, kafkaGroupTag)
	}

	codec.Str(f, &g.Name, topic.MaxBytes)
	codec.UintMax(f, &g.CreatedMs, field.TimeMsMax)
	codec.Str(f, &g.CreatedBy, field.PrincipalBytesMax)
	codec.UintMax(f, &g.ChangedMs, field.TimeMsMax)
	g.headFields(f)
}

func (m *KafkaMember) item(t KafkaGroupType) checkpoint.Item {
	return func(f *codec.Fields) {
		checkpoint.Tag(f, kafkaMemberTag)
		if t == KafkaConsumerGroup {
			m.consumerFields(f)
		} else {
			m.Fields(f)
		}
	}
}

func (o *CommittedOffset) item(f *codec.Fields) {
	o.tagField(f, kafkaOffsetTag, kafkaConsumedOffsetTag)
	o.Fields(f)
	codec.UintMax(f, &o.timeMs, field.TimeMsMax)
}

func (s *stagedOffset) item(f *codec.Fields) {
	s.tagField(f, kafkaStagedTag, kafkaConsumedStagedTag)
	s.Fields(f)
	codec.UintMax(f, &s.timeMs, field.TimeMsMax)
	codec.UintMax(f, &s.producer, math.MaxInt64)
}

// WriteKafkaGroups writes each Kafka group with its members and offsets. It writes no chunk if there are none.
func (v *GroupView) WriteKafkaGroups(w *checkpoint.Writer) {
	if btree.Len(&v.kafkaGroups) > 0 {
		w.Begin(checkpoint.KafkaGroups)
	}

	for g := range v.KafkaGroups("") {
		if !w.Add(g.item) {
			return
		}

		for i := range g.Members {
			w.Add(g.Members[i].item(g.Type))
		}

		for o := range g.Offsets() {
			w.Add(o.item)
		}

		for s := range btree.All(&g.staged) {
			w.Add(s.item)
		}
	}
}

// ReadKafkaItem reads a Kafka group, or a member or an offset of the last group.
func (r *Reader) ReadKafkaItem(c *codec.Cursor) error {
	switch t := checkpoint.TagOf(*c); {
	case t == kafkaConsumerGroupTag:
		return r.readKafkaGroup(c, KafkaConsumerGroup)
	case t == kafkaGroupTag || r.lastKafka == nil:
		return r.readKafkaGroup(c, KafkaClassicGroup)
	case t == kafkaMemberTag:
		return r.readKafkaMember(c, r.lastKafka)
	case t == kafkaStagedTag || t == kafkaConsumedStagedTag:
		if s := new(stagedOffset); checkpoint.Read(c, s.item) {
			r.lastKafka.stage(s)
		}
		return nil
	}
	return r.readKafkaOffset(c, r.lastKafka)
}

func (r *Reader) readKafkaGroup(c *codec.Cursor, t KafkaGroupType) error {
	g := new(KafkaGroup)
	g.Type = t
	if !checkpoint.Read(c, g.item) {
		return nil
	}

	_, err := topic.ParseID(string(g.Name))
	_, native := r.Group(g.Name)
	inOrder := r.lastKafka == nil || g.Name > r.lastKafka.Name
	if err != nil || native || !inOrder {
		return checkpoint.Errorf("the name of Kafka group %q is invalid, in use or out of order", g.Name)
	}

	r.lastKafka = g
	btree.Set(&r.kafkaGroups, g.Name, g)
	return nil
}

func (r *Reader) readKafkaMember(c *codec.Cursor, g *KafkaGroup) error {
	var m KafkaMember
	if checkpoint.Read(c, m.item(g.Type)) && len(g.Members) == KafkaMembersMax {
		return checkpoint.Errorf("Kafka group %q has too many members", g.Name)
	}

	g.Members = append(g.Members, m)
	g.bytes += m.Bytes()
	return nil
}

// checkKafkaConsumers checks the members of the consumer protocol, as ChangeConsumers does.
func (r *Reader) checkKafkaConsumers() error {
	for g := range r.KafkaGroups("") {
		if g.Type != KafkaConsumerGroup {
			continue
		}
		if err := g.checkConsumers(g.Members); err != nil {
			return checkpoint.Errorf("Kafka group %q: %w", g.Name, err)
		}
	}

	return nil
}

func (r *Reader) readKafkaOffset(c *codec.Cursor, g *KafkaGroup) error {
	o := new(CommittedOffset)
	if !checkpoint.Read(c, o.item) {
		return nil
	}
	if _, twice := g.Offset(o.Partition); twice || r.m.parts.Find(o.Partition) == nil {
		return checkpoint.Errorf("Kafka group %q lists partition %d twice, or it does not exist", g.Name, o.Partition)
	}

	g.setOffset(o)
	return nil
}
