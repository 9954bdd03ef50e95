package producerstate

import (
	"fmt"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const (
	sequenceMask = math.MaxInt32

	// produceWindowBatches is how many batches of a Kafka producer are remembered in a partition. Kafka's clients have at
	// most 5 in flight.
	produceWindowBatches = 16
)

// AdvanceSequence checks the sequence of b. If b is to be stored, it records b in the producer's window and returns
// nil. hasRecords says that the batch's transaction, if there is one, already has records in the partition.
func (m *Machine) AdvanceSequence(c *Produce, part *topicstate.LivePartition, b *PublishBatch,
	hasRecords bool) (refusal *apply.BatchResult) {
	key := producerKey{c.Publish.Principal, c.Publish.Producer}
	ps := m.setOf(key.id)
	p := ps.byKey[key]
	w := p.window(part.ID())
	needsRoom := ps.kafka && w == nil
	b.Sequence = w.unwrap(b)

	// After a recovery, a producer may skip sequences once (docs/internals/recovery.md). The batches in between are lost
	// anyway, and librdkafka treats a reported gap as fatal. c.Oldest says that no earlier batch can still arrive, and a
	// window that ends before the recovery has got no batch since.
	maySkip := c.Transaction == nil && c.Oldest && w != nil
	if maySkip && w.skips(b) && w.batches[len(w.batches)-1].offset < m.inheritedEnd(part.ID()) {
		ps.dropWindow(p, w)
		w = nil
	}

	// If neither case applies, the producer is new or forgotten, and may start at any sequence.
	switch {
	case c.Transaction != nil && (w == nil || w.epoch != b.Epoch) && hasRecords:
		// Without the window, a gap or a repeat would go unnoticed, and be committed.
		refusal = &apply.BatchResult{Status: apply.StatusConflict,
			Text: "the broker no longer knows this producer's sequence numbers; " +
				"abort the transaction"}
	case w != nil || !c.Oldest:
		refusal = w.check(b)
	}

	if refusal != nil {
		return refusal
	}

	if needsRoom {
		if !ps.admitWindow(key.principal, m.parts.ExpiryMs(m.parts.TimeMs(), kafkaWindowKept)) {
			return &apply.BatchResult{Status: apply.StatusLimit, Text: fmt.Sprintf(
				"at most %d pairs of Kafka producer and partition, plus one for each producer, can be written within %v",
				ps.limits.Windows, kafkaWindowKept)}
		}
		p = ps.byKey[key] // It may have been evicted with its last window.
	}
	if p == nil {
		p = ps.add(key)
	}

	// Kafka's clients do not say which answers they have received, so the window keeps a fixed number of batches.
	b.Acked = w.sequenceOfLast(produceWindowBatches - 1)
	ps.recordBatch(p, part, b, m.parts.TimeMs())
	p.windows[part.ID()].next = b.Sequence + uint64(b.Info.Count) // A new window may start at any sequence.
	return nil
}

// skips reports whether b comes after batches that the window has not seen. Sequences wrap, so a distance of more than
// half their range counts as behind.
func (w *window) skips(b *PublishBatch) bool {
	ahead := (b.Sequence - w.next) & sequenceMask
	return b.Epoch > w.epoch || b.Epoch == w.epoch && ahead > 0 && ahead <= sequenceMask/2
}

// unwrap converts the 31-bit sequence of b to the window's 64-bit sequence, which never wraps. w may be nil.
func (w *window) unwrap(b *PublishBatch) uint64 {
	if w != nil && w.epoch == b.Epoch {
		if behind := (w.next - b.Sequence) & sequenceMask; behind <= w.next {
			return w.next - behind
		}
	}
	return b.Sequence
}

// sequenceOfLast returns the sequence at which the last n batches begin. w may be nil.
func (w *window) sequenceOfLast(n int) uint64 {
	if w == nil {
		return 0
	}
	sequence := w.next
	for _, s := range w.batches[max(len(w.batches)-n, 0):] {
		sequence -= uint64(s.count)
	}
	return sequence
}

// LastBatch describes the end of what a Kafka producer has written to a partition.
type LastBatch struct {
	Producer [16]byte
	Epoch    uint64
	Sequence int32 // of the last record
	TimeMs   int64
}

// LastKafkaBatches returns the last batch of each Kafka producer that is remembered in a partition, in no order.
func (m *Machine) LastKafkaBatches(id topic.PartitionID) (list []LastBatch) {
	for _, p := range slices.Concat(m.native.byPartition[id], m.kafka.byPartition[id]) {
		if w := p.windows[id]; string(p.key.id[:5]) == "kafka" && len(w.batches) > 0 {
			list = append(list, LastBatch{p.key.id, w.epoch, int32((w.next - 1) & sequenceMask), w.writtenMs()})
		}
	}
	return list
}
