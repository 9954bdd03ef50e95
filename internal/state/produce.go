package state

import (
	"fmt"
	"math"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Produce appends one batch of a Kafka producer, whose sequences wrap at 2^31. The batch may be stored in several
// parts, the Batches of Publish. The first part has partition, epoch and sequence. A zero Producer has no sequence.
//
// The Result has Offset and TimeMs. StatusConflict means that the sequences of an open transaction are forgotten; it
// can then only be aborted.
type Produce struct {
	// Oldest says that the producer has no earlier batch for this partition that may still come. Only then may a
	// producer that was forgotten continue at any sequence.
	Oldest bool
	// Transaction is nil outside transactions. Publish must have its KafkaProducer, epoch and principal.
	Transaction *TransactionRef
	Adds        bool // the partition need not have been added to the transaction (KIP-890)
	Publish     Publish
}

const (
	produceFields = 4
	sequenceMask  = math.MaxInt32

	produceWindowBatches = 16 // Kafka's clients have at most 5 batches without an answer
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

	p.Oldest, p.Adds = c.Bool(), c.Bool()
	if !c.Nil() {
		p.Transaction, c = readTransactionRef(c)
	}
	if c.Err() != nil {
		return p, fmt.Errorf("%w: produce: %w", ErrMalformed, c.Err())
	}

	err = p.Publish.decode(c.Rest())
	return p, err
}

// readTransactionRef takes a copy of the cursor, so that only batches of transactions allocate one.
func readTransactionRef(c codec.Cursor) (*TransactionRef, codec.Cursor) {
	ref := new(TransactionRef)
	read(&c, ref.fields)
	return ref, c
}

func checkProduce(body []byte) error {
	_, err := decodeProduce(body)
	return err
}

// produce applies a Produce.
func (m *Machine) produce(body []byte, e *Effects) (Result, error) {
	c, err := decodeProduce(body)
	if err != nil {
		return Result{}, err
	}

	whole := c.Publish.Batches[0]
	for _, b := range c.Publish.Batches[1:] {
		whole.Info.Count += b.Info.Count
	}

	part, refusal := m.targetOf(&whole, nil)
	var joined *Transaction
	if refusal == nil && c.Transaction != nil {
		var r Result
		if joined, r = m.joinTransaction(&c, part); !r.Status.Done() {
			return r, nil
		}
	}

	if refusal == nil && c.Publish.Producer != [16]byte{} {
		refusal = m.advanceSequence(&c, part, &whole, joined == nil)
	}

	if refusal != nil {
		if refusal.Status == StatusConflict && c.Transaction != nil {
			m.spoil(c.Transaction)
		}
		return refusal.result(part, 0), nil
	}

	if joined != nil {
		m.setTransaction(joined)
		m.next.addOpen(joined, Position{part.id, part.next})
	}

	r := BatchResult{Offset: part.next, TimeMs: m.next.timeMs}
	for _, b := range c.Publish.Batches {
		b.Epoch = whole.Epoch
		b.Sequence = whole.Sequence + uint64(part.next-r.Offset)
		m.storeBatch(part, &c.Publish, &b, e)
	}
	return r.result(part, 0), nil
}

// advanceSequence checks the sequence of b. If b is to be stored, it notes b in the producer's window. follows
// says that a transaction has records in the partition already.
func (m *Machine) advanceSequence(c *Produce, part *partition, b *PublishBatch, follows bool) (refusal *BatchResult) {
	key := producerKey{c.Publish.Principal, c.Publish.Producer}
	p := m.producers.byKey[key]
	w := p.window(part.id)
	b.Sequence = w.unwrap(b)
	if c.Transaction == nil && c.Oldest && w != nil && w.skips(b) && m.next.inherited(part.id, w) {
		m.producers.dropWindow(p, w) // the batches in between were lost, and librdkafka ends if it learns of a gap
		w = nil
	}

	switch {
	case c.Transaction != nil && (w == nil || w.epoch != b.Epoch) && follows:
		// A gap or a repeat would go unnoticed, and be committed.
		refusal = &BatchResult{Status: StatusConflict, Text: "the sequences of this producer are forgotten; abort"}
	case w != nil || !c.Oldest:
		refusal = w.check(b)
	}

	if refusal != nil {
		return refusal
	}
	if p == nil {
		p = m.producers.add(key)
	}

	b.Acked = w.sequenceOfLast(produceWindowBatches - 1)
	m.producers.use(p, part, b, m.next.timeMs)
	p.windows[part.id].next = b.Sequence + uint64(b.Info.Count)
	return nil
}

// inherited reports whether the last recovery has taken over a partition, and the window has got no batch since then.
func (v *View) inherited(id topic.PartitionID, w *window) bool {
	if len(v.ancestors) == 0 {
		return false
	}
	end, had := v.ancestors[len(v.ancestors)-1].End(id)
	return had && w.batches[len(w.batches)-1].offset < end
}

// skips reports whether b comes after batches that the window has not seen.
func (w *window) skips(b *PublishBatch) bool {
	ahead := (b.Sequence - w.next) & sequenceMask
	return b.Epoch > w.epoch || b.Epoch == w.epoch && ahead > 0 && ahead <= sequenceMask/2
}

// unwrap returns the sequence of b as the window counts, which never wraps. w may be nil.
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
