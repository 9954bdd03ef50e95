package client

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/idempotency"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// keyedTimeout ends the retries of a publish with an idempotency key. The broker forgets a key after ten minutes, and
// would then store the record again.
const keyedTimeout = 5 * time.Minute

// IdempotencyKey makes it safe to repeat a call of Publish or Schedule, even after an *UnknownOutcomeError. For ten
// minutes, a repeat stores nothing and returns the first result, with Duplicate set. It may come from another process,
// another library or the HTTPS API.
//
// The key has 1 to 255 bytes, and belongs to the client's identity. With another topic, record, named partition or
// When, the error matches ErrConflict. The headers traceparent, tracestate and baggage may differ, and a repeat also
// gets ErrConflict if the topic was removed and created again.
//
// Publish gives up after five minutes at the latest. PublishAsync and PublishAtomic refuse this option, and it cannot
// be combined with ExpectOffset.
func IdempotencyKey(key string) PublishOption {
	return PublishOption{key: key, hasKey: true}
}

// HeadersBeforeTracing is for code that adds trace context to the records of others, as contrib/otel does. With an
// IdempotencyKey, repeats are compared as if the record had these headers, without traceparent, tracestate and baggage.
// That works with every propagator, and before cluster version 2. It does not change what is stored.
func HeadersBeforeTracing(h Headers) PublishOption {
	return PublishOption{untraced: &h}
}

// publishKeyed implements Publish for a record with an idempotency key.
func (c *Client) publishKeyed(ctx context.Context, r AtomicRecord) (Ack, error) {
	ctx, cancel := c.bounded(ctx)
	defer cancel()
	ctx, cancelRetries := context.WithTimeout(ctx, keyedTimeout)
	defer cancelRetries()

	futures, err := c.producer.publishAtomic(ctx, []AtomicRecord{r}, nil)
	if err != nil {
		return Ack{}, err
	}
	return futures[0].outcome()
}

// keyedRecord is what a batch knows about its only record if that has an idempotency key.
type keyedRecord struct {
	key        [16]byte
	digest     [16]byte
	named      int64  // the partition that the program has named, or idempotency.AnyPartition
	hash       uint32 // chooses the partition if none is named
	partitions uint32 // how many partitions the topic has
}

// newKeyedRecord checks the options, and routes the record as every other client would. schedule is nil for a
// publish.
func newKeyedRecord(r *AtomicRecord, opt *PublishOption, partitions uint32,
	schedule *protocol.Schedule) (*keyedRecord, error) {
	if opt.key == "" || len(opt.key) > idempotency.KeyBytesMax {
		return nil, &RejectedError{Op: "publish", Resource: r.Topic, Code: protocol.CodeInvalid,
			Text: fmt.Sprintf("the idempotency key has %d bytes, but must have 1 to %d; nothing was sent", len(opt.key),
				idempotency.KeyBytesMax)}
	}
	if opt.expects {
		return nil, &RejectedError{Op: "publish", Resource: r.Topic, Code: protocol.CodeInvalid,
			Text: "use either ExpectOffset or IdempotencyKey, as each prevents a second record; nothing was sent"}
	}

	k := &keyedRecord{named: idempotency.AnyPartition, partitions: partitions}
	if opt.hasPartition {
		k.named = int64(opt.partition)
	}

	var compared []byte
	record := batch.Record(r.Record)
	if opt.untraced == nil {
		compared = batch.AppendRecord(nil, &record)
	} else {
		record.Headers = *opt.untraced
		compared = idempotency.AppendUntraced(nil, record)
	}

	if schedule != nil {
		k.key = idempotency.ScheduleKey(opt.key)
		k.digest = idempotency.ScheduleDigest(schedule, k.named, compared)
		k.hash = topic.PartitionFor(k.key[:], protocol.PartitionHashed)
	} else {
		k.key = idempotency.PublishKey(opt.key, 1)
		k.digest = idempotency.PublishDigest(r.Topic, k.named, compared)
		k.hash = idempotency.KeylessHash(k.key)
	}

	if record.Key != nil {
		k.hash = topic.PartitionFor(record.Key, protocol.PartitionHashed)
	}
	return k, nil
}

// partitionAmong returns the partition of the record in a topic with that many partitions.
func (k *keyedRecord) partitionAmong(partitions uint32) uint32 {
	if k.named != idempotency.AnyPartition {
		return uint32(k.named)
	}
	return k.hash % partitions
}

// request returns the request that publishes the record, which is encoded in p.
func (k *keyedRecord) request(p *protocol.PublishBatch) protocol.Message {
	batches := []protocol.PlainBatch{{Partition: p.Partition, Count: 1, Records: p.Records}}
	return &protocol.PlainPublish{Topic: p.Topic, Incarnation: p.Incarnation, Key: k.key, Batches: batches,
		Digest: k.digest, Memo: idempotency.MemoOf(k.partitions, batches).Encode()}
}

// numberKeyed gives a scheduled record with an idempotency key an epoch of its own, because the broker does not count
// the sequence of a repeat. The epoch is random: a duplicate is a success here, so it must not be caused by a copy of
// this process that has used the same numbers for another record.
func (q *batchQueue) numberKeyed(b *pubBatch) {
	if b.schedule == nil {
		return // PLAIN_PUBLISH has no sequences.
	}

	var step [2]byte
	rand.Read(step[:]) // never fails
	q.epoch += 1 + uint64(binary.BigEndian.Uint16(step[:]))
	q.renumber = true
	b.parts[0].Epoch = q.epoch
}

// onPlainPublished handles the answer to keyedRecord.request.
func (p *producer) onPlainPublished(s *session, id uint64, m *protocol.PlainPublished) error {
	// The topic may have grown since the first call with this key. The memo has the number of partitions at that time.
	p.mu.Lock()
	for _, b := range s.pubs[id] {
		if b.keyed != nil && !b.done.completed() {
			b.parts[0].Partition = b.keyed.partitionAmong(idempotency.DecodeMemo(m.Memo).Partitions)
		}
	}
	p.mu.Unlock()

	answer := &protocol.Published{Applied: m.Applied}
	for _, offset := range m.Offsets {
		answer.Batches = append(answer.Batches,
			protocol.PublishedBatch{Offset: offset, TimeMs: m.TimeMs, Duplicate: m.Duplicate})
	}
	return p.onPublished(s, id, answer)
}
