package state

import (
	"fmt"
	"math"

	"github.com/waxwing-mq/waxwing/internal/codec"
)

// Produce appends one batch of a Kafka producer, whose sequences wrap at 2^31. The batch may be stored in several
// parts, the Batches of Publish. The first part has partition, epoch and sequence. A zero Producer has no sequence.
//
// The Result has Offset and TimeMs. StatusConflict means that the producer is unknown and must start again at 0.
type Produce struct {
	// Oldest says that the producer has no earlier batch for this partition that may still come. Only then may a
	// producer that was forgotten continue at any sequence.
	Oldest  bool
	Publish Publish
}

const (
	produceFields = 2
	sequenceMask  = math.MaxInt32

	produceWindowBatches = 16 // Kafka's clients have at most 5 batches without an answer
)

// ProduceOverheadBytes is the most that AppendProduce adds to AppendPublish.
const ProduceOverheadBytes = 2

// AppendProduce encodes c.
func AppendProduce(dst []byte, c *Produce) []byte {
	dst = codec.AppendBool(appendHead(dst, kindProduce, produceFields), c.Oldest)
	return appendPublishFields(codec.AppendArray(dst, publishFields), &c.Publish)
}

// decodeProduce reads the fields in place.
func decodeProduce(body []byte) (p Produce, err error) {
	c := codec.NewCursor(body)
	if c.Array(produceFields) != produceFields {
		c.Fail(codec.ErrCount)
	}
	if p.Oldest = c.Bool(); c.Err() != nil {
		return p, fmt.Errorf("%w: produce: %w", ErrMalformed, c.Err())
	}
	err = p.Publish.decode(c.Rest())
	return p, err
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
	if refusal == nil && c.Publish.Producer != [16]byte{} {
		refusal = m.advanceSequence(&c, part, &whole)
	}
	if refusal != nil {
		return refusal.result(part, 0), nil
	}
	r := BatchResult{Offset: part.next, TimeMs: m.next.timeMs}
	for _, b := range c.Publish.Batches {
		b.Epoch, b.Sequence = whole.Epoch, whole.Sequence+uint64(part.next-r.Offset)
		m.storeBatch(part, &c.Publish, &b, e)
	}
	return r.result(part, 0), nil
}

// advanceSequence checks the sequence of b. If b is to be stored, it notes b in the producer's window.
func (m *Machine) advanceSequence(c *Produce, part *partition, b *PublishBatch) (refusal *BatchResult) {
	key := producerKey{c.Publish.Principal, c.Publish.Producer}
	p := m.producers.byKey[key]
	w := p.window(part.id)
	b.Sequence = w.unwrap(b)
	if w != nil || !c.Oldest {
		refusal = w.check(b)
	} else if b.Sequence != 0 && part.next == 0 {
		refusal = &BatchResult{Status: StatusConflict,
			Text: fmt.Sprintf("sequence %d, but the partition is new; start again at 0", b.Sequence)}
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
