package state

import (
	"math"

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
		tag(f, kafkaConsumerGroupTag)
		codec.Uint(f, &g.Revision)
	} else {
		tag(f, kafkaGroupTag)
	}

	codec.Str(f, &g.Name, topic.MaxBytes)
	codec.UintMax(f, &g.CreatedMs, timeMsMax)
	codec.Str(f, &g.CreatedBy, principalBytesMax)
	codec.UintMax(f, &g.ChangedMs, timeMsMax)
	g.headFields(f)
}

func (m *KafkaMember) item(t KafkaGroupType) itemFields {
	return func(f *codec.Fields) {
		tag(f, kafkaMemberTag)
		if t == KafkaConsumerGroup {
			m.consumerFields(f)
		} else {
			m.fields(f)
		}
	}
}

func (o *CommittedOffset) item(f *codec.Fields) {
	o.tagField(f, kafkaOffsetTag, kafkaConsumedOffsetTag)
	o.fields(f)
	codec.UintMax(f, &o.timeMs, timeMsMax)
}

func (s *stagedOffset) item(f *codec.Fields) {
	s.tagField(f, kafkaStagedTag, kafkaConsumedStagedTag)
	s.fields(f)
	codec.UintMax(f, &s.timeMs, timeMsMax)
	codec.UintMax(f, &s.producer, math.MaxInt64)
}

// writeKafkaGroups writes each Kafka group with its members and offsets. It writes no chunk if there are none.
func (v *kafkaGroupView) writeKafkaGroups(w *chunkWriter) {
	if btree.Len(&v.kafkaGroups) > 0 {
		w.begin(chunkKafkaGroups)
	}

	for g := range v.KafkaGroups("") {
		if !w.add(g.item) {
			return
		}

		for i := range g.Members {
			w.add(g.Members[i].item(g.Type))
		}

		for o := range g.Offsets() {
			w.add(o.item)
		}

		for s := range btree.All(&g.staged) {
			w.add(s.item)
		}
	}
}

// readKafkaItem reads a Kafka group, or a member or an offset of the last group.
func (km *kafkaGroupMachine) readKafkaItem(r *restorer, c *codec.Cursor) error {
	switch t := tagOf(*c); {
	case t == kafkaConsumerGroupTag:
		return km.readKafkaGroup(r, c, KafkaConsumerGroup)
	case t == kafkaGroupTag || r.lastKafka == nil:
		return km.readKafkaGroup(r, c, KafkaClassicGroup)
	case t == kafkaMemberTag:
		return km.readKafkaMember(c, r.lastKafka)
	case t == kafkaStagedTag || t == kafkaConsumedStagedTag:
		if s := new(stagedOffset); read(c, s.item) {
			r.lastKafka.stage(s)
		}
		return nil
	}
	return km.readKafkaOffset(c, r.lastKafka)
}

func (km *kafkaGroupMachine) readKafkaGroup(r *restorer, c *codec.Cursor, t KafkaGroupType) error {
	g := new(KafkaGroup)
	g.Type = t
	if !read(c, g.item) {
		return nil
	}

	_, err := topic.ParseID(string(g.Name))
	_, native := km.m.next.Group(g.Name)
	inOrder := r.lastKafka == nil || g.Name > r.lastKafka.Name
	if err != nil || native || !inOrder {
		return checkpointError("the name of Kafka group %q is invalid, in use or out of order", g.Name)
	}

	r.lastKafka = g
	btree.Set(&km.kafkaGroups, g.Name, g)
	return nil
}

func (km *kafkaGroupMachine) readKafkaMember(c *codec.Cursor, g *KafkaGroup) error {
	var m KafkaMember
	if read(c, m.item(g.Type)) && len(g.Members) == KafkaMembersMax {
		return checkpointError("Kafka group %q has too many members", g.Name)
	}

	g.Members = append(g.Members, m)
	g.bytes += m.Bytes()
	return nil
}

// checkKafkaConsumers checks the members of the consumer protocol, as ChangeConsumers does.
func (km *kafkaGroupMachine) checkKafkaConsumers() error {
	for g := range km.KafkaGroups("") {
		if g.Type != KafkaConsumerGroup {
			continue
		}
		if err := g.checkConsumers(g.Members); err != nil {
			return checkpointError("Kafka group %q: %w", g.Name, err)
		}
	}

	return nil
}

func (km *kafkaGroupMachine) readKafkaOffset(c *codec.Cursor, g *KafkaGroup) error {
	o := new(CommittedOffset)
	if !read(c, o.item) {
		return nil
	}
	if _, twice := g.Offset(o.Partition); twice || km.m.parts[o.Partition] == nil {
		return checkpointError("Kafka group %q lists partition %d twice, or it does not exist", g.Name, o.Partition)
	}

	g.setOffset(o)
	return nil
}
