package client

import (
	"bytes"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// The broker refuses a whole batch for one record that its topic does not take. The producer then halves the batch
// until that record is alone. The halves take the batch's place in its queue, so the order holds. The futures stay with
// the original batch, which completes after its last half.

// split has the outcomes of a batch that was halved.
type split struct {
	outcomes []recordOutcome // one for each record
	pending  int             // how many of them are not known yet
}

type recordOutcome struct {
	stored protocol.PublishedBatch // with the offset of this record
	err    error
}

// blamesRecord reports whether a single record may be the cause of a refusal.
func blamesRecord(m *protocol.Error) bool {
	return m != &errClonedProducer && (m.Code == protocol.CodeInvalid || m.Code == protocol.CodeTooLarge)
}

// halve replaces a batch that the broker has just refused by its halves, which wait for new sequences.
func (q *batchQueue) halve(b *pubBatch) {
	part := &b.parts[0]
	whole := b.whole
	if whole == nil {
		whole = b
		b.split = &split{outcomes: make([]recordOutcome, part.Count), pending: int(part.Count)}
		b.lastErr = nil // it does not apply to every record
	}

	count := part.Count / 2
	records := batch.Records(part.Records)
	var skipped batch.Record
	for range count {
		records.Next(&skipped)
	}
	middle := len(part.Records) - len(records.Rest())

	newHalf := func(first, count uint32, records []byte) *pubBatch {
		half := &pubBatch{producer: b.producer, queue: q, created: b.created, whole: whole, first: b.first + first}
		half.parts = []protocol.PublishBatch{{Topic: part.Topic, Partition: part.Partition,
			Sequence: part.Sequence + uint64(first), Count: count, Records: bytes.Clone(records)}}
		q.setState(half, rejected)
		return half
	}
	front := newHalf(0, count, part.Records[:middle])
	back := newHalf(count, part.Count-count, part.Records[middle:])

	i := slices.Index(q.batches, b)
	q.batches = slices.Replace(q.batches, i, i+1, front, back)
	q.count(b.state, -1)
	q.numbered++
	q.halvedAt = time.Now()
	part.Records = nil
}

// finishHalf takes the outcome of one of the batch's halves.
func (b *pubBatch) finishHalf(half *pubBatch) {
	count := half.parts[0].Count
	for i := range count {
		b.split.outcomes[half.first+i] = half.outcomeOf(0, i)
	}

	b.split.pending -= int(count)
	if b.split.pending == 0 {
		b.completeWithMerged()
	}
}

// outcomeOf returns the outcome of a record in a finished batch.
func (b *pubBatch) outcomeOf(part uint16, index uint32) recordOutcome {
	switch {
	case b.split != nil:
		return b.split.outcomes[index]
	case b.err != nil:
		return recordOutcome{err: b.err}
	}

	stored := b.stored[part]
	stored.Offset += int64(index)
	return recordOutcome{stored: stored}
}

// oneRangePerRecord divides ranges whose records have different outcomes.
func oneRangePerRecord(ranges []callerRange) (single []callerRange) {
	for _, r := range ranges {
		for i := r.first; i < r.end; i++ {
			single = append(single, callerRange{caller: r.caller, first: i, end: i + 1})
		}
	}
	return single
}
