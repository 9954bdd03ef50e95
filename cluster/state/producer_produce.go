package state

import (
	"fmt"
	"math"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Produce appends one batch of a Kafka producer, whose sequences wrap at 2^31. The batch may be stored in several
// parts, which are the Batches of Publish. The first part carries partition, epoch and sequence. If the producer id is
// zero, the producer is not idempotent, and no sequence is checked.
//
// The Result has Offset and TimeMs. StatusConflict means that the sequences of an open transaction are forgotten; it
// can then only be aborted. After StatusLimit, the batch may be repeated later.
type Produce struct {
	// Oldest says that no earlier batch of this producer for this partition can still arrive. Only then may a forgotten
	// producer continue at any sequence.
	Oldest bool

	// Transaction is nil outside transactions. Otherwise Publish must have the transaction's KafkaProducer, epoch and
	// principal.
	Transaction *TransactionRef
	Adds        bool // The command adds the partition to the transaction if necessary (KIP-890).
	Publish     Publish
}

const (
	produceFields = 4
	sequenceMask  = math.MaxInt32

	// produceWindowBatches is how many batches of a Kafka producer are remembered in a partition. Kafka's clients have at
	// most 5 in flight.
	produceWindowBatches = 16
)

// ProduceOverheadBytes is the most that AppendProduce adds to AppendPublish, outside transactions.
const ProduceOverheadBytes = 4

// AppendProduce encodes c.
func AppendProduce(dst []byte, c *Produce) []byte {
	dst = codec.AppendBool(appendHead(dst, kindProduce, produceFields), c.Oldest)
	dst = codec.AppendBool(dst, c.Adds)
	if c.Transaction == nil {
		dst = codec.AppendNil(dst)
	} else {
		dst = codec.AppendStruct(dst, c.Transaction.fields)
	}
	return appendPublishFields(codec.AppendArray(dst, publishFields), &c.Publish)
}

// decodeProduce reads the fields in place.
func decodeProduce(body []byte) (p Produce, err error) {
	c := codec.NewCursor(body)
	if c.Array(produceFields) != produceFields {
		c.Fail(codec.ErrCount)
	}

	p.Oldest = c.Bool()
	p.Adds = c.Bool()
	if !c.Nil() {
		p.Transaction, c = readTransactionRef(c)
	}
	if c.Err() != nil {
		return p, fmt.Errorf("%w: produce: %w", ErrMalformed, c.Err())
	}

	err = p.Publish.decode(c.Rest())
	return p, err
}

// readTransactionRef reads a TransactionRef, and returns the advanced cursor. The cursor escapes to the heap here, so
// it is passed by value: batches outside transactions then allocate none.
func readTransactionRef(c codec.Cursor) (*TransactionRef, codec.Cursor) {
	ref := new(TransactionRef)
	read(&c, ref.fields)
	return ref, c
}

func checkProduce(body []byte) error {
	_, err := decodeProduce(body)
	return err
}

// produce applies a Produce. It checks the partition, the transaction and the sequence, and then stores the parts.
func (pm *producerMachine) produce(body []byte, e *Effects) (Result, error) {
	m := pm.m
	c, err := decodeProduce(body)
	if err != nil {
		return Result{}, err
	}

	whole := c.Publish.whole()
	part, refusal := pm.targetOf(&whole, nil)

	// joined is set only for the transaction's first batch in this partition. It is stored further down, once the batch is
	// certain to be appended.
	var joined *Transaction
	if refusal == nil && c.Transaction != nil {
		var r Result
		joined, r = m.transactions.joinTransaction(&c, part)
		if !r.Status.Done() {
			return r, nil
		}
	}

	if refusal == nil && c.Publish.Producer != [16]byte{} {
		refusal = pm.advanceSequence(&c, part, &whole, joined == nil)
	}

	if refusal != nil && refusal.Status == StatusLimit {
		return limitReached(LimitKafkaProducers,
			"at most %d pairs of Kafka producer and partition, plus one for each producer, can be written within %v",
			pm.kafka.limits.Windows, kafkaWindowKept), nil
	}

	// A repeated batch also ends here, although its result is a success.
	if refusal != nil {
		// The batch can never be accepted, so a commit would leave the transaction incomplete.
		if refusal.Status == StatusConflict && c.Transaction != nil {
			m.transactions.forbidCommit(c.Transaction)
		}
		return refusal.result(part, 0), nil
	}

	// From this offset on, readers of committed records wait until the transaction ends.
	if joined != nil {
		m.transactions.setTransaction(joined)
		m.transactions.addOpen(joined, Position{part.id, part.next})
	}

	r := BatchResult{Offset: part.next, TimeMs: m.next.timeMs}
	for _, b := range c.Publish.Batches {
		b.Epoch = whole.Epoch
		b.Sequence = whole.Sequence + uint64(part.next-r.Offset)
		m.storeBatch(part, &c.Publish, &b, e)
	}
	return r.result(part, 0), nil
}

// whole returns the first part of a Produce, with the count of all parts. The client sent one batch and would repeat it
// as one, so the producer's window must see the parts as one. The window is the record of a producer's last batches in
// a partition, by which repeats and gaps are recognised.
func (c *Publish) whole() PublishBatch {
	whole := c.Batches[0]
	for _, b := range c.Batches[1:] {
		whole.Info.Count += b.Info.Count
	}
	return whole
}

// advanceSequence checks the sequence of b. If b is to be stored, it records b in the producer's window and returns
// nil. hasRecords says that the batch's transaction, if there is one, already has records in the partition.
func (pm *producerMachine) advanceSequence(c *Produce, part *partition, b *PublishBatch,
	hasRecords bool) (refusal *BatchResult) {
	m := pm.m
	key := producerKey{c.Publish.Principal, c.Publish.Producer}
	ps := pm.setOf(key.id)
	p := ps.byKey[key]
	w := p.window(part.id)
	needsRoom := ps.kafka && w == nil
	b.Sequence = w.unwrap(b)

	// After a recovery, a producer may skip sequences once (docs/internals/recovery.md). The batches in between are lost
	// anyway, and librdkafka treats a reported gap as fatal. c.Oldest says that no earlier batch can still arrive, and an
	// inherited window has got no batch since the recovery.
	maySkip := c.Transaction == nil && c.Oldest && w != nil
	if maySkip && w.skips(b) && m.next.inherited(part.id, w) {
		ps.dropWindow(p, w)
		w = nil
	}

	// If neither case applies, the producer is new or forgotten, and may start at any sequence.
	switch {
	case c.Transaction != nil && (w == nil || w.epoch != b.Epoch) && hasRecords:
		// Without the window, a gap or a repeat would go unnoticed, and be committed.
		refusal = &BatchResult{Status: StatusConflict, Text: "the broker no longer knows this producer's sequence numbers; " +
			"abort the transaction"}
	case w != nil || !c.Oldest:
		refusal = w.check(b)
	}

	if refusal != nil {
		return refusal
	}

	if needsRoom {
		if !ps.admitWindow(key.principal, m.next.ExpiryMs(m.next.timeMs, kafkaWindowKept)) {
			return &BatchResult{Status: StatusLimit}
		}
		p = ps.byKey[key] // It may have been evicted with its last window.
	}
	if p == nil {
		p = ps.add(key)
	}

	// Kafka's clients do not say which answers they have received, so the window keeps a fixed number of batches.
	b.Acked = w.sequenceOfLast(produceWindowBatches - 1)
	ps.recordBatch(p, part, b, m.next.timeMs)
	p.windows[part.id].next = b.Sequence + uint64(b.Info.Count) // A new window may start at any sequence.
	return nil
}

// inherited reports whether a window dates from before the last recovery, and has got no batch since.
func (v *View) inherited(id topic.PartitionID, w *window) bool {
	if len(v.ancestors) == 0 {
		return false
	}
	end, had := v.ancestors[len(v.ancestors)-1].End(id)
	return had && w.batches[len(w.batches)-1].offset < end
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
