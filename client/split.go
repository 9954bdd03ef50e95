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

// badRecord is the latest record that the broker has refused alone. The broker slows down an identity with many
// failures, so in a refused batch, the records with the same defect fail without a try of their own.
type badRecord struct {
	hasDefect func(r *batch.Record, size int) bool
	err       error
	at        time.Time
}

// badRecordAge is how long a badRecord counts. The topic's settings may change.
const badRecordAge = time.Second

// noteBadRecord remembers a refused half, if its defect is certain.
func (q *batchQueue) noteBadRecord(b *pubBatch, m *protocol.Error) {
	if b.whole == nil || !blamesRecord(m) {
		return
	}

	var bad batch.Record
	records := batch.Records(b.parts[0].Records)
	records.Next(&bad)
	badSize := len(b.parts[0].Records)

	switch {
	case m.Code == protocol.CodeTooLarge:
		q.bad = badRecord{func(_ *batch.Record, size int) bool { return size >= badSize }, b.lastErr, time.Now()}
	case bad.Key == nil && bad.TTL == 0 && bad.EventTime.IsZero():
		q.bad = badRecord{func(r *batch.Record, _ int) bool { return r.Key == nil }, b.lastErr, time.Now()}
	}
}

// subBatch is a range of records in a refused batch.
type subBatch struct {
	count uint32
	bytes int
	isBad bool
}

// subBatchesOf divides a batch in the middle, and around the records that are known to be bad.
func (q *batchQueue) subBatchesOf(part *protocol.PublishBatch) (subBatches []subBatch) {
	knowsDefect := time.Since(q.bad.at) < badRecordAge
	records := batch.Records(part.Records)

	var r batch.Record
	for i := range part.Count {
		before := len(records.Rest())
		records.Next(&r)
		size := before - len(records.Rest())

		isBad := knowsDefect && q.bad.hasDefect(&r, size)
		if i == 0 || i == part.Count/2 || isBad != subBatches[len(subBatches)-1].isBad {
			subBatches = append(subBatches, subBatch{isBad: isBad})
		}
		subBatches[len(subBatches)-1].count++
		subBatches[len(subBatches)-1].bytes += size
	}
	return subBatches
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

	var halves []*pubBatch
	var first uint32
	for _, p := range q.subBatchesOf(part) {
		half := &pubBatch{producer: b.producer, created: b.created, whole: whole, first: b.first + first}
		half.parts = []protocol.PublishBatch{{Topic: part.Topic, Partition: part.Partition,
			Sequence: part.Sequence + uint64(first), Count: p.count, Records: bytes.Clone(part.Records[:p.bytes])}}
		part.Records = part.Records[p.bytes:]
		first += p.count

		if p.isBad {
			b.producer.finishLocked(half, q.bad.err)
			continue
		}
		half.queue = q
		q.setState(half, rejected)
		halves = append(halves, half)
	}

	i := slices.Index(q.batches, b)
	q.batches = slices.Replace(q.batches, i, i+1, halves...)
	q.count(b.state, -1)
	q.numbered += len(halves) - 1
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
