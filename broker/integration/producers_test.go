package integration

import (
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// numbered returns a record with a producer's id, epoch and sequence, alone or as an atomic publish.
func numbered(atomic bool, topic string, producer byte, epoch, sequence uint64, body string) protocol.Message {
	records := batch.AppendRecord(nil, &batch.Record{Body: []byte(body)})
	return &protocol.Publish{Producer: [16]byte{producer}, Atomic: atomic,
		Batches: []protocol.PublishBatch{{Topic: topic, Epoch: epoch, Sequence: sequence, Count: 1, Records: records}}}
}

// storedOffset returns the record's offset from an answer; -1 = not stored.
func storedOffset(m protocol.Message) (offset int64, duplicate bool) {
	if m, ok := m.(*protocol.Published); ok {
		return m.Batches[0].Offset, m.Batches[0].Duplicate
	}
	return -1, false
}

// TestProducerIDCannotBeStolen: whoever uses the producer id of another identity has a producer of its own, and is
// refused permanently if it continues the other's sequence. The same identity is fenced with an old epoch, and gets the
// old answer with an old sequence. The victim notices nothing.
//
// Catalogue: A-09.
func TestProducerIDCannotBeStolen(t *testing.T) {
	n := brokertest.Start(t, brokertest.Options{})
	victim := n.Dial(t, "orders")
	other := n.Dial(t, "mallory")
	twin := n.Dial(t, "orders")
	for _, atomic := range []bool{false, true} {
		topic := map[bool]string{false: "plain", true: "atomic"}[atomic]
		send := func(c *brokertest.Raw, epoch, sequence uint64) protocol.Message {
			return c.Request(numbered(atomic, topic, 9, epoch, sequence, "r"))
		}
		for seq := range uint64(3) {
			if at, again := storedOffset(send(victim, 5, seq)); at != int64(seq) || again {
				t.Fatalf("%s: record %d is at %d, %v", topic, seq, at, again)
			}
		}

		for name, c := range map[string]struct {
			by              *brokertest.Raw
			epoch, sequence uint64
			code            protocol.Code
		}{
			"another identity, the next number":         {other, 5, 3, protocol.CodeSequence},
			"another identity, a number that was":       {other, 5, 1, protocol.CodeSequence},
			"another identity, a higher epoch":          {other, 6, 3, protocol.CodeSequence},
			"the same identity, an old epoch":           {twin, 4, 0, protocol.CodeFenced},
			"the same identity, a number too far ahead": {twin, 5, 4, protocol.CodeSequence},
		} {
			m, ok := send(c.by, c.epoch, c.sequence).(*protocol.Error)
			if !ok || m.Code != c.code || m.Outcome != protocol.OutcomeRejected {
				t.Errorf("%s: %s: %+v", topic, name, m)
			}
		}

		if at, again := storedOffset(send(twin, 5, 1)); at != 1 || !again {
			t.Errorf("%s: a repeat by the same identity is at %d, %v", topic, at, again)
		}
		if at, _ := storedOffset(send(other, 5, 0)); at != 3 {
			t.Errorf("%s: the first record of the other identity is at %d", topic, at)
		}
		if at, again := storedOffset(send(victim, 5, 3)); at != 4 || again {
			t.Errorf("%s: the victim's next record is at %d, %v", topic, at, again)
		}
	}
}

// TestDeduplicationSurvivesFailoverAndRestart: a producer's batches are remembered, as far back as promised, under
// another leader and after a restart from a sealed segment; older ones are refused and never stored again.
//
// Catalogue: G-02.
func TestDeduplicationSurvivesFailoverAndRestart(t *testing.T) {
	suite.Need(t, suite.Full)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		time.Sleep(3 * time.Second)
		const sent = producerstate.WindowBatches + 6
		c := s.Leader().Dial(t, "orders")
		for seq := range uint64(sent) {
			for _, atomic := range []bool{false, true} {
				if at, _ := storedOffset(c.Request(numbered(atomic,
					map[bool]string{false: "plain", true: "atomic"}[atomic],
					1, 0, seq, "r"))); at != int64(seq) {
					t.Fatalf("record %d is at %d", seq, at)
				}
			}
		}

		check := func(when string) {
			t.Helper()
			c := s.Leader().Dial(t, "orders")
			defer c.Close()

			for _, atomic := range []bool{false, true} {
				topic := map[bool]string{false: "plain", true: "atomic"}[atomic]
				for seq := range uint64(sent) {
					m := c.Request(numbered(atomic, topic, 1, 0, seq, "r"))
					if seq < sent-producerstate.WindowBatches {
						if brokertest.Code(m) != protocol.CodeSequence {
							t.Errorf("%s: %s: record %d is too old: %+v", when, topic, seq, m)
						}
					} else if at, again := storedOffset(m); at != int64(seq) || !again {
						t.Errorf("%s: %s: record %d again: at %d, %v, %+v", when, topic, seq, at, again, m)
					}
				}

				if info := c.Request(&protocol.TopicGet{Name: topic,
					After: protocol.AfterLinearizable}).(*protocol.Topic).Info; info.Offsets[0].Next != sent {
					t.Errorf("%s: %s: %d records, want %d", when, topic, info.Offsets[0].Next, sent)
				}
			}
		}

		check("the same leader")
		for _, id := range s.IDs { // every node leads once, after a restart on a sealed segment
			if err := s.Leader().Replica.Rotate(t.Context()); err != nil {
				t.Fatal(err)
			}
			s.Kill(id)
			time.Sleep(5 * time.Second)
			check(id + " is gone")
			s.Start(id)
		}
	})
}

// TestAtomicPublishIsLimited: an atomic publish has room for as much as a batch, and for 128 partitions.
//
// Catalogue: O-05.
func TestAtomicPublishIsLimited(t *testing.T) {
	n := brokertest.Start(t, brokertest.Options{})
	c := n.Dial(t, "orders")
	big := batch.AppendRecord(nil, &batch.Record{Body: make([]byte, 4<<20)})
	part := func(topic string, records []byte) protocol.PublishBatch {
		return protocol.PublishBatch{Topic: topic, Count: 1, Records: records}
	}
	if m := c.Request(&protocol.Publish{Atomic: true,
		Batches: []protocol.PublishBatch{part("a", big), part("b", big)}}); brokertest.Code(m) != protocol.CodeTooLarge {
		t.Errorf("more than 8 MiB: %+v", m)
	}

	if m := c.Request(&protocol.Publish{Atomic: true}); brokertest.Code(m) != protocol.CodeInvalid {
		t.Errorf("no part: %+v", m)
	}

	small := batch.AppendRecord(nil, &batch.Record{})
	parts := make([]protocol.PublishBatch, protocol.AtomicBatchesMax)
	c.Request(&protocol.TopicCreate{Name: "many", Spec: protocol.TopicSpec{Partitions: uint32(len(parts))}})
	for i := range parts {
		parts[i] = part("many", small)
		parts[i].Partition = uint32(i)
	}

	if m, ok := c.Request(&protocol.Publish{Atomic: true, Batches: parts}).(*protocol.Published); !ok ||
		len(m.Batches) != len(parts) {
		t.Errorf("%d parts: %+v", len(parts), m)
	}

	m := c.Request(&protocol.Publish{Atomic: true, Batches: append(parts, part("a", small))})
	if brokertest.Code(m) != protocol.CodeTooLarge {
		t.Errorf("one part more: %+v", m)
	}
}
