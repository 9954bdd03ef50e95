package state

import (
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/cluster/state/txnstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// IsRepeat reports whether the machine remembers an earlier attempt, so that this one would store nothing. Any
// goroutine may call it.
func (m *Machine) IsRepeat(a *producerstate.PublishAttempt) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.producers.IsRepeat(a)
}

// KafkaShareOf looks the batch of a Produce up, at the log time nowMs. Any goroutine may call it, but it waits for
// Apply.
func (m *Machine) KafkaShareOf(c *producerstate.Publish, nowMs int64) producerstate.KafkaShare {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.fitLimits()
	return m.producers.KafkaShareOf(c, nowMs)
}

// KafkaRoom returns how much every identity can still add to its KafkaShare, at least. It waits for nothing, so most
// batches need no KafkaShareOf.
func (m *Machine) KafkaRoom() int { return int(m.kafkaRoom.Load()) }

// ProducerState is what is known about a Kafka producer in one partition.
type ProducerState struct {
	txnstate.ProducerEpoch
	LastSequence int32
	LastMs       int64        // append time of its last batch
	OpenFrom     topic.Offset // the first record of its open transaction, or NoRecords
}

// KafkaProducers returns the Kafka producers that are remembered in a partition, in no order. Any goroutine may call
// it.
func (m *Machine) KafkaProducers(id topic.PartitionID) (list []ProducerState) {
	m.mu.Lock()
	defer m.mu.Unlock()

	open := m.next.OpenFrom(id)
	for _, last := range m.producers.LastKafkaBatches(id) {
		from, isOpen := open[last.Producer]
		if !isOpen {
			from = txnstate.NoRecords
		}

		list = append(list, ProducerState{
			Producer: txnstate.KafkaProducerID(last.Producer), Epoch: int(last.Epoch),
			LastSequence: last.Sequence,
			LastMs:       last.TimeMs,
			OpenFrom:     from,
		})
	}

	return list
}
