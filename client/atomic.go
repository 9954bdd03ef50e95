package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

const (
	// atomicMax is the most atomic publishes in flight.
	atomicMax = 16

	// An atomic queue keeps a sequence for each partition that it has written to. Beyond sequenceKeysMax of them the
	// queue is replaced, which bounds its memory.
	sequenceKeysMax = 1_000
)

// AtomicRecord is one record of an atomic publish.
type AtomicRecord struct {
	Topic   string
	Record  Record
	Options []PublishOption
}

// PublishAtomic stores all records or none. Readers see them when all of them are durable. The acks are in the order of
// the records.
//
// The records may go to up to 128 partitions of any topics that the client may publish to. Together they may have
// Limits.AtomicBytes, which is 8 MiB by default. Up to 16 calls run at once; further ones wait.
//
// Errors are those of Publish, and *OffsetError if ExpectOffset does not hold. Retries of the client never store a
// record twice.
func (c *Client) PublishAtomic(ctx context.Context, records ...AtomicRecord) ([]Ack, error) {
	for _, r := range records {
		if optionsOf(r.Options).hasKey {
			return nil, &RejectedError{Op: "publish", Resource: r.Topic, Code: protocol.CodeInvalid,
				Text: "IdempotencyKey needs Publish or Schedule; nothing was sent"}
		}
	}

	futures, err := c.producer.publishAtomic(ctx, records, nil)
	if err != nil {
		return nil, err
	}
	acks := make([]Ack, len(futures))
	for i := range futures {
		acks[i], _ = futures[i].outcome() // the records share one outcome, which was a success
	}
	return acks, nil
}

// publishAtomic publishes records in a batch of their own, and returns their completed futures. If schedule is not nil,
// there is one record, and it is scheduled instead.
func (p *producer) publishAtomic(ctx context.Context, records []AtomicRecord,
	schedule *protocol.Schedule) ([]Future, error) {
	if err := checkContext(ctx, "publish", ""); err != nil {
		return nil, err
	}

	ctx, cancel := p.client.bounded(ctx)
	defer cancel()

	var refusal error
	for wait := (backoff{}); ; {
		b, futures, err := p.tryAtomic(ctx, records, schedule)
		if b == nil && ctx.Err() != nil && refusal != nil {
			return nil, withContextError(ctx, refusal)
		}
		if b == nil {
			return nil, err
		}

		// If the client's data about a topic was out of date, build the batch again with fresh data. That would be
		// wrong if the program expects an offset or incarnation, because these belong to the old topic.
		rebuild := (b.outdated || b.overloaded) && !b.expects
		if b.overloaded {
			wait.attempt = min(wait.attempt, overloadedAttemptMax)
		}
		if !rebuild || sleep(ctx, wait.next()) != nil {
			return futures, withContextError(ctx, err)
		}
		refusal = err
	}
}

// tryAtomic builds a batch and waits for its outcome. It returns no batch if it has failed before sending.
func (p *producer) tryAtomic(ctx context.Context, records []AtomicRecord,
	schedule *protocol.Schedule) (*pubBatch, []Future, error) {
	// Holding a slot guarantees that one of the atomic queues is idle.
	select {
	case p.atomicSlots <- struct{}{}:
		defer func() { <-p.atomicSlots }()
	case <-ctx.Done():
		return nil, nil, fmt.Errorf("publish: not sent: %w", contextError(ctx))
	}

	b, err := p.buildAtomic(ctx, records, schedule)
	if err != nil {
		return nil, nil, err
	}

	futures := b.futures // finishLocked clears the field
	return b, futures, p.sendAtomic(ctx, b)
}

// buildAtomic encodes records into one batch, with a part for each partition. It fails if a record is invalid or the
// batch exceeds the broker's limits.
func (p *producer) buildAtomic(ctx context.Context, records []AtomicRecord,
	schedule *protocol.Schedule) (*pubBatch, error) {
	if len(records) == 0 {
		return nil, &RejectedError{Op: "publish", Code: protocol.CodeInvalid,
			Text: "an atomic publish needs at least one record"}
	}

	welcome := p.client.Welcome()
	bytesMax := welcome.Limits.AtomicBytes()

	// With this capacity, add keeps all futures in one slice, in the order of the records.
	b := &pubBatch{producer: p, schedule: schedule, created: time.Now(), futures: make([]Future, 0, len(records))}

	p.mu.Lock()
	defer p.mu.Unlock()

	for i := range records {
		// Choosing a partition needs the number of partitions. topicLocked asks the broker about a new topic, which may
		// create it, and awaitTopicLocked releases mu until the answer is there.
		t, err := p.topicLocked(records[i].Topic)
		if err == nil {
			err = p.awaitTopicLocked(ctx, t)
		}
		if err == nil {
			err = b.place(&records[i], t, &p.recordLimits)
		}
		if err != nil {
			return nil, err
		}

		if len(b.parts) > protocol.AtomicBatchesMax || b.bytes() > bytesMax {
			return nil, &RejectedError{Op: "publish", Resource: records[0].Topic, Code: protocol.CodeTooLarge,
				Text: fmt.Sprintf("an atomic publish goes to at most %d partitions, with %d bytes together; nothing was sent",
					protocol.AtomicBatchesMax, bytesMax)}
		}
	}

	return b, nil
}

// place adds a record to the part for its partition, and starts that part if needed. Records without a key all go to
// the topic's sticky partition, unless an idempotency key chooses one.
func (b *pubBatch) place(r *AtomicRecord, t *topicState, limits *batch.Limits) error {
	opt := optionsOf(r.Options)
	rec := batch.Record(r.Record)
	if err := checkRecord(r.Topic, &rec, limits); err != nil {
		return err
	}

	count := uint32(len(t.parts))
	n, chosen, err := t.choosePartition(r.Record.Key, &opt)
	if err != nil {
		return err
	}

	if opt.hasKey {
		b.keyed, err = newKeyedRecord(r, &opt, count, b.schedule)
		if err != nil {
			return err
		}
		n = b.keyed.partitionAmong(count)
	} else if !chosen {
		n = t.sticky % count
	}

	at := slices.IndexFunc(b.parts,
		func(p protocol.PublishBatch) bool { return p.Partition == n && p.Topic == r.Topic })
	if at < 0 {
		at = len(b.parts)
		b.parts = append(b.parts, protocol.PublishBatch{Topic: r.Topic, Partition: n, Incarnation: t.incarnation})
	}
	if err := b.expect(&b.parts[at], opt); err != nil {
		return err
	}

	b.add(at, &rec)
	return nil
}

// expect notes the offset that the program expects for the next record of a part.
func (b *pubBatch) expect(p *protocol.PublishBatch, opt PublishOption) error {
	if opt.incarnation != 0 {
		p.Incarnation = opt.incarnation
		b.expects = true
	}
	if !opt.expects {
		return nil
	}

	// The protocol has one expected offset for a part, that of its first record. All its records must agree on it.
	first := opt.expect - int64(p.Count)
	if first < 0 || p.Expects && p.Expect != first {
		return &RejectedError{Op: "publish", Resource: p.Topic, Code: protocol.CodeInvalid,
			Text: fmt.Sprintf("record %d is number %d of its partition in this batch and cannot get offset %d; nothing was sent",
				len(b.futures)+1, p.Count+1, opt.expect)}
	}

	p.Expects = true
	p.Expect = first
	b.expects = true
	return nil
}

// sendAtomic sends a batch over an idle queue, and waits for its outcome or the end of ctx.
func (p *producer) sendAtomic(ctx context.Context, b *pubBatch) error {
	p.mu.Lock()
	defer p.mu.Unlock()

	if err := p.awaitRoomLocked(ctx, b.parts[0].Topic, b.bytes()); err != nil {
		return err
	}

	b.queue = p.idleQueueLocked()
	b.queue.batches = append(b.queue.batches, b)
	p.pendingBytes += b.bytes()
	p.offerLocked(b.queue)
	p.mu.Unlock()

	select {
	case <-b.done.channel():
	case <-ctx.Done():
	}

	p.mu.Lock()

	// A batch that is still in its queue has no outcome, so ctx has ended.
	if slices.Contains(b.queue.batches, b) {
		p.abandonLocked(b, fmt.Errorf("publish %q: %w", b.parts[0].Topic,
			errors.Join(contextError(ctx), b.lastErr, p.client.connectError())))
	}
	return b.err
}

// idleQueueLocked returns the first idle atomic queue, so that the broker has few producer IDs to remember. One is
// idle, because the caller holds a slot. A queue is replaced if the broker may still get its last batch, or if it
// tracks too many sequences.
func (p *producer) idleQueueLocked() *batchQueue {
	i := slices.IndexFunc(p.atomicQueues, func(q *batchQueue) bool { return len(q.batches) == 0 })
	if q := p.atomicQueues[i]; q.renumber || q.paused || len(q.sequences) > sequenceKeysMax {
		p.atomicQueues[i] = p.newAtomicQueue()
	}
	return p.atomicQueues[i]
}
