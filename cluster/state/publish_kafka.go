package state

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/cluster/state/txnstate"
	"github.com/waxwing-mq/waxwing/internal/codec"
)

const produceFields = 4

// ProduceOverheadBytes is the most that AppendProduce adds to AppendPublish, outside transactions.
const ProduceOverheadBytes = 4

// AppendProduce encodes c.
func AppendProduce(dst []byte, c *producerstate.Produce) []byte {
	dst = codec.AppendBool(appendHead(dst, kindProduce, produceFields), c.Oldest)
	dst = codec.AppendBool(dst, c.Adds)
	if c.Transaction == nil {
		dst = codec.AppendNil(dst)
	} else {
		dst = codec.AppendStruct(dst, c.Transaction.Fields)
	}
	return appendPublishFields(codec.AppendArray(dst, publishFields), &c.Publish)
}

// decodeProduce reads the fields in place.
func decodeProduce(body []byte) (p producerstate.Produce, err error) {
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

	err = readPublish(&p.Publish, c.Rest())
	return p, err
}

// readTransactionRef reads a TransactionRef, and returns the advanced cursor. The cursor escapes to the heap here, so
// it is passed by value: batches outside transactions then allocate none.
func readTransactionRef(c codec.Cursor) (*txnstate.TransactionRef, codec.Cursor) {
	ref := new(txnstate.TransactionRef)
	checkpoint.Read(&c, ref.Fields)
	return ref, c
}

func checkProduce(body []byte) error {
	_, err := decodeProduce(body)
	return err
}

// produce applies a Produce. It checks the partition, the transaction and the sequence, and then stores the parts.
func (m *Machine) produce(body []byte, e *apply.Effects) (apply.Result, error) {
	c, err := decodeProduce(body)
	if err != nil {
		return apply.Result{}, err
	}

	whole := c.Publish.Whole()
	part, refusal := m.producers.TargetOf(&whole)

	// joined is set only for the transaction's first batch in this partition. It is stored further down, once the batch is
	// certain to be appended.
	var joined *txnstate.Transaction
	if refusal == nil && c.Transaction != nil {
		var r apply.Result
		joined, r = m.transactions.JoinTransaction(c.Transaction, c.Adds, part)
		if !r.Status.Done() {
			return r, nil
		}
	}

	if refusal == nil && c.Publish.Producer != [16]byte{} {
		refusal = m.producers.AdvanceSequence(&c, part, &whole, joined == nil)
	}

	if refusal != nil && refusal.Status == apply.StatusLimit {
		return apply.LimitReached(apply.LimitKafkaProducers, "%s", refusal.Text), nil
	}

	// A repeated batch also ends here, although its result is a success.
	if refusal != nil {
		// The batch can never be accepted, so a commit would leave the transaction incomplete.
		if refusal.Status == apply.StatusConflict && c.Transaction != nil {
			m.transactions.ForbidCommit(c.Transaction)
		}
		return producerstate.ResultOfBatch(refusal, part, 0), nil
	}

	if joined != nil {
		m.transactions.AddFirstBatch(joined, part)
	}

	r := apply.BatchResult{Offset: part.Next(), TimeMs: m.next.TimeMs()}
	for _, b := range c.Publish.Batches {
		b.Epoch = whole.Epoch
		b.Sequence = whole.Sequence + uint64(part.Next()-r.Offset)
		m.producers.StoreBatch(part, &c.Publish, &b, e)
	}
	return producerstate.ResultOfBatch(&r, part, 0), nil
}
