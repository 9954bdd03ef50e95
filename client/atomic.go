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
	atomicMax       = 16    // atomic publishes in flight
	sequenceKeysMax = 1_000 // partitions after which an atomic queue is replaced, so that unused ones are forgotten
)

// AtomicRecord is one record of an atomic publish.
type AtomicRecord struct {
	Topic   string
	Record  Record
	Options []PublishOption
}

// PublishAtomic stores all records or none. Readers see them when all of them are durable. They may go to up to 128
// partitions of any topics that the client may publish to, and fit into the largest record. The acks are in the
// order of the records.
//
// Errors are those of Publish, and *OffsetError if ExpectOffset does not hold. Retries of the client never store a
// record twice.
func (c *Client) PublishAtomic(ctx context.Context, records ...AtomicRecord) ([]Ack, error) {
	futures, err := c.producer.publishAtomic(ctx, records, nil)
	if err != nil {
		return nil, err
	}
	acks := make([]Ack, len(futures))
	for i := range futures {
		acks[i], _ = futures[i].outcome()
	}
	return acks, nil
}

// publishAtomic publishes records in a batch of their own, or schedules one. It returns their futures, which are done.
// If the refusal shows that the client's data about a topic was out of date, it builds the batch again, unless the
// program expects an offset: that belongs to the old topic.
func (p *producer) publishAtomic(ctx context.Context, records []AtomicRecord,
	schedule *protocol.Schedule) ([]Future, error) {
	if err := checkContext(ctx, "publish", ""); err != nil {
		return nil, err
	}

	ctx, cancel := p.client.bounded(ctx)
	defer cancel()

	select {
	case p.slots <- struct{}{}:
		defer func() { <-p.slots }()
	case <-ctx.Done():
		return nil, fmt.Errorf("publish: not sent: %w", ended(ctx))
	}

	for wait := (backoff{}); ; {
		b, err := p.buildAtomic(ctx, records)
		if err != nil {
			return nil, err
		}
		b.schedule = schedule
		futures := b.futures
		if err := p.sendAtomic(ctx, b); !b.outdated || b.expects || sleep(ctx, wait.next()) != nil {
			return futures, withEnd(ctx, err)
		}
	}
}

// buildAtomic sorts records by partition.
func (p *producer) buildAtomic(ctx context.Context, records []AtomicRecord) (*pubBatch, error) {
	if len(records) == 0 {
		return nil, &RejectedError{Op: "publish", Code: protocol.CodeInvalid,
			Text: "an atomic publish needs at least one record"}
	}

	welcome := p.client.Welcome()
	most := welcome.Limits.AtomicBytes()
	b := &pubBatch{producer: p, born: time.Now(), futures: make([]Future, 0, len(records))}

	p.mu.Lock()
	defer p.mu.Unlock()

	for i := range records {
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

		if len(b.parts) > protocol.AtomicBatchesMax || b.bytes() > most {
			return nil, &RejectedError{Op: "publish", Resource: records[0].Topic, Code: protocol.CodeTooLarge,
				Text: fmt.Sprintf("an atomic publish goes to at most %d partitions, with %d bytes together; nothing was sent",
					protocol.AtomicBatchesMax, most)}
		}
	}

	return b, nil
}

// place adds a record to the part of its partition. All records of a topic without a key go to the same one.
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
	if !chosen {
		n = t.sticky % count
	}

	at := slices.IndexFunc(b.parts,
		func(p protocol.PublishBatch) bool { return p.Partition == n && p.Topic == r.Topic })
	if at < 0 {
		at = len(b.parts)
		b.parts = append(b.parts, protocol.PublishBatch{Topic: r.Topic, Partition: n, Incarnation: t.inc})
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
	p.used += b.bytes()
	p.offerLocked(b.queue)
	p.mu.Unlock()

	select {
	case <-b.done.channel():
	case <-ctx.Done():
	}

	p.mu.Lock()
	if slices.Contains(b.queue.batches, b) {
		p.abandonLocked(b, fmt.Errorf("publish %q: %w", b.parts[0].Topic,
			errors.Join(ended(ctx), b.last, p.client.connectError())))
	}
	return b.err
}

// idleQueueLocked returns the first idle queue, so that few producer IDs are in use. There is one, because the caller
// has a slot. A queue is replaced if the broker may still get its last batch.
func (p *producer) idleQueueLocked() *batchQueue {
	i := slices.IndexFunc(p.atomic, func(q *batchQueue) bool { return len(q.batches) == 0 })
	if q := p.atomic[i]; q.renumber || q.paused || len(q.sequences) > sequenceKeysMax {
		p.atomic[i] = p.newAtomicQueue()
	}
	return p.atomic[i]
}
