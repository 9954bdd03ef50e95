package client

import (
	"errors"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// batchState is how far a batch has got.
type batchState uint8

const (
	queued   batchState = iota // not sent, has no sequence
	sent                       // waits for its answer on this session
	lost                       // sent, no answer will come: to be sent again unchanged
	rejected                   // not in the log; needs a new sequence
)

// futuresPerSlab is how many futures are allocated at once, at most.
const futuresPerSlab = 64

// pubBatch holds records that are stored or rejected together. A batch of PublishAsync has one part. An atomic batch
// can have more, and is alone in its queue.
type pubBatch struct {
	done completion

	// Written before done completes, read after.
	stored []protocol.PublishedBatch // one for each part
	err    error
	async  []asyncRange // the records of PublishAsync, in order
	split  *split       // replaces stored and err if the batch was split

	// Guarded by producer.mu.
	whole      *pubBatch // if this is a piece of a split: the original batch, which has the futures
	positions  []uint32  // the index of each of its records there
	parts      []protocol.PublishBatch
	schedule   *protocol.Schedule // set if the batch is one scheduled record
	keyed      *keyedRecord       // set if the batch is one record with an idempotency key
	producer   *producer          // never changes
	queue      *batchQueue        // nil while its topic is not resolved
	merged     []*pubBatch        // batches whose records were moved into this one
	futures    []Future
	created    time.Time
	tick       uint32 // producer.tick at that time
	lastErr    error  // why the latest attempt failed
	state      batchState
	pins       uint8 // how many writers are reading the records without the lock
	unknown    bool  // an earlier attempt may be in the log
	shortened  bool  // it has the first sequence of such an attempt, but not all of its records
	expects    bool  // the program expects an offset or incarnation
	outdated   bool  // rejected because the client's data about a topic is out of date
	overloaded bool  // rejected for now, as by a full queue

	// Memory for the slices above, so that a small batch is one allocation.
	onePart    [1]protocol.PublishBatch
	oneStored  [1]protocol.PublishedBatch
	twoFutures [2]Future
	oneAsync   [1]asyncRange
}

// newBatchLocked returns an empty batch of one part, with room for n bytes.
func (p *producer) newBatchLocked(topicName string, n int) *pubBatch {
	b := &pubBatch{producer: p, created: time.Now(), tick: p.tick}
	b.parts = b.onePart[:]
	b.stored = b.oneStored[:0]
	b.futures = b.twoFutures[:0]
	b.async = b.oneAsync[:0]
	b.parts[0].Topic, b.parts[0].Records = topicName, p.blobLocked(n)
	return b
}

// add appends a record to a part and returns its future.
func (b *pubBatch) add(part int, r *batch.Record) *Future {
	p := &b.parts[part]
	p.Records = batch.AppendRecord(p.Records, r)
	if len(b.futures) == cap(b.futures) {
		// Start a new slab instead of growing this one, because callers hold pointers into it.
		b.futures = make([]Future, 0, min(futuresPerSlab, max(1, int(p.Count))))
	}
	b.futures = append(b.futures, Future{batch: b, part: uint16(part), index: p.Count})
	p.Count++
	return &b.futures[len(b.futures)-1]
}

// bytes is the encoded size of all records.
func (b *pubBatch) bytes() (n int) {
	for i := range b.parts {
		n += len(b.parts[i].Records)
	}
	return n
}

// scheduleRequest returns the request that carries a scheduled record.
func (b *pubBatch) scheduleRequest() protocol.Message {
	m, p := *b.schedule, &b.parts[0]
	m.Partition = p.Partition
	m.Incarnation = p.Incarnation
	m.Records = p.Records
	m.Producer = b.queue.producerID
	m.Epoch = p.Epoch
	m.Sequence = p.Sequence

	if b.keyed != nil {
		m.Key = b.keyed.key
		m.Digest = b.keyed.digest
	}
	return &m
}

// refusal turns the broker's error for this batch into the error for the program.
func (b *pubBatch) refusal(identity string, m *protocol.Error) error {
	if m.Code != protocol.CodeConflict || b.keyed != nil || int(m.Part) >= len(b.parts) {
		return translate("publish", b.parts[0].Topic, identity, m)
	}
	p := &b.parts[m.Part]
	return &OffsetError{Topic: p.Topic, Partition: p.Partition, Expected: p.Expect, Next: m.Next}
}

// maybeStored reports whether the log may hold the batch although no answer said so.
func (b *pubBatch) maybeStored() bool {
	return b.state == sent || b.state == lost || b.unknown
}

func (b *pubBatch) unknownOutcome(err error) error {
	return &UnknownOutcomeError{Op: "publish", Resource: b.parts[0].Topic, Err: err}
}

// lastError is why the latest attempt failed, nil if none did.
func (b *pubBatch) lastError() error {
	mu := &b.producer.mu
	mu.Lock()
	defer mu.Unlock()
	return b.lastErr
}

// isOffsetPassed reports whether err proves that no attempt was or will be stored: the partition already continues
// after the expected offset.
func isOffsetPassed(err error) bool {
	passed, ok := errors.AsType[*OffsetError](err)
	return ok && passed.Next >= passed.Expected
}
