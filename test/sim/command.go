package sim

import (
	"fmt"
	"math/rand/v2"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// command is one command, encoded, and what the model wants to know of it.
type command struct {
	what    string
	bytes   []byte
	publish *producerstate.Publish
	trim    *state.Trim
	deletes []topic.PartitionID
}

const (
	topics    = 4
	producers = 3
)

func topicName(i int) topic.Name { return topic.Name(fmt.Sprintf("t%d", i)) }

// draw makes a random command about objects of the model's state.
func (m *model) draw(r *rand.Rand) command {
	view := m.truth.View()
	switch n := r.IntN(100); {
	case n < 4 || view.TopicCount() == 0:
		c := state.CreateTopic{Name: topicName(r.IntN(topics)), Spec: protocol.TopicSpec{Partitions: 1 + uint32(r.IntN(3))},
			IfNotExists: true, By: "sim"}
		return command{what: "create " + string(c.Name), bytes: state.Encode(&c)}
	case n < 5:
		return m.drawDelete(r)
	case n < 12:
		return m.drawTrim(r)
	case n < 18:
		return command{what: "rotate", bytes: state.Encode(&state.RotateSegment{Segment: view.Segment()})}
	}

	return m.drawPublish(r)
}

func (m *model) drawDelete(r *rand.Rand) command {
	name := topicName(r.IntN(topics))
	c := command{what: "delete " + string(name),
		bytes: state.Encode(&state.DeleteTopic{Name: name, By: "sim"})}
	if t, ok := m.truth.View().Topic(name); ok {
		c.deletes = t.Partitions
	}
	return c
}

// somePart draws a partition ID, mostly of a partition that exists.
func (m *model) somePart(r *rand.Rand) topic.PartitionID {
	var ids []topic.PartitionID
	for p := range m.truth.View().Partitions() {
		ids = append(ids, p.ID)
	}
	if len(ids) == 0 || r.IntN(30) == 0 {
		return topic.PartitionID(1 + r.IntN(len(m.parts)+1))
	}
	return ids[r.IntN(len(ids))]
}

func (m *model) drawTrim(r *rand.Rand) command {
	var t state.Trim
	for range 1 + r.IntN(3) {
		id := m.somePart(r)
		rotation := topicstate.LowOffset{Partition: id}
		if p := m.parts[id]; p != nil && p.next > 0 {
			rotation.Low = topic.Offset(r.Int64N(int64(p.next) + 2))
		}
		t.Offsets = append(t.Offsets, rotation)
	}
	return command{what: fmt.Sprintf("trim %v", t.Offsets), bytes: state.Encode(&t), trim: &t}
}

// drawPublish continues a producer's sequence, repeats a batch, or leaves a gap.
func (m *model) drawPublish(r *rand.Rand) command {
	id := m.somePart(r)
	producer := byte(r.IntN(producers))
	past := m.sent[sender{producer, id}]
	sequence := uint64(0)
	count := 1 + r.IntN(4)
	if n := len(past); n > 0 {
		sequence = past[n-1].sequence + uint64(past[n-1].count)
		switch r.IntN(10) {
		case 0:
			old := past[r.IntN(n)]
			sequence = old.sequence
			count = int(old.count)
		case 1:
			sequence += uint64(r.IntN(3))
		}
	}

	var records []byte
	for i := range count {
		records = batch.AppendRecord(records,
			&batch.Record{Body: fmt.Appendf(nil, "%d of %d by %d: %0*d", sequence+uint64(i), id, producer, r.IntN(200),
				0)})
	}

	p := producerstate.Publish{Producer: [16]byte{producer}, Principal: "spiffe://td/client/sim",
		Batches: []producerstate.PublishBatch{{Partition: id, Sequence: sequence, Info: batch.Info{Count: uint32(count)},
			Records: records}}}
	return command{what: fmt.Sprintf("publish %d+%d to %d by %d", sequence, count, id, producer),
		bytes: state.AppendPublish(nil, &p), publish: &p}
}
