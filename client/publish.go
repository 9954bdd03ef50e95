package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// Publish sends one record and waits until it is durable. For throughput, use
// PublishAsync or call Publish from many goroutines.
//
// Errors: *UnknownOutcomeError says that the record may be stored, for example because ctx ended first. Test for it
// first, because it can wrap the others. Any other error, such as *DeniedError or *RejectedError, says that the record
// is not stored. A record is never stored twice by the client's own retries. To repeat the call itself, see
// IdempotencyKey.
func (c *Client) Publish(ctx context.Context, topicName string, r Record, opts ...PublishOption) (Ack, error) {
	opt := optionsOf(opts)
	if opt.hasKey {
		return c.publishKeyed(ctx, AtomicRecord{topicName, r, opts})
	}
	if opt.atomic() {
		acks, err := c.PublishAtomic(ctx, AtomicRecord{topicName, r, opts})
		if err != nil {
			return Ack{}, err
		}
		return acks[0], nil
	}

	f, err := c.enqueue(ctx, topicName, r, opts, nil)
	if err != nil {
		return Ack{}, err
	}
	return f.Wait(ctx)
}

// PublishAsync queues a record and returns without waiting for the broker, so that many are sent together. It waits
// only while Options.WindowBytes of records are unacknowledged; ctx bounds that wait and no later one. A new topic is
// looked up in the background. The record's slices may be reused at once.
//
// Wait for every future or call Flush, because errors are reported there. Those that nobody has seen are logged, and
// Close reports them. Pass the same context to PublishAsync and Flush, in a handler its own. Records of one partition
// are stored in the order of the calls. If one of them fails, later ones may still be stored.
func (c *Client) PublishAsync(ctx context.Context, topicName string, r Record, opts ...PublishOption) *Future {
	caller := c.callerOf(ctx)
	f, err := c.enqueue(ctx, topicName, r, opts, caller)
	if err != nil {
		return c.producer.failed(topicName, err, caller)
	}
	return f
}

// enqueue gives a record to the producer. The caller is nil if it waits for the outcome.
func (c *Client) enqueue(ctx context.Context, topicName string, r Record, opts []PublishOption,
	caller callerID) (*Future, error) {
	if err := checkContext(ctx, "publish", topicName); err != nil {
		return nil, err
	}
	opt := optionsOf(opts)
	if opt.atomic() {
		return nil, &RejectedError{Op: "publish", Resource: topicName, Code: protocol.CodeInvalid,
			Text: "ExpectOffset, ExpectIncarnation and IdempotencyKey need Publish; nothing was sent"}
	}

	rec := batch.Record(r)
	return c.producer.add(ctx, topicName, &rec, opt, caller)
}

// Flush waits until every record that was published before has its outcome, except those of running calls of
// PublishAtomic, Schedule, or Publish with an expected offset, incarnation or idempotency key.
//
// It errs towards an error. Leaving out the failures that Future.Wait has returned, it fails for:
//   - Each failed record of its caller, even if the Flush of another caller has reported it. If ctx is or derives from
//     the context of a handler of Consume or Respond, the caller is that run of the handler. Otherwise it is the very
//     same context; the client remembers the latest 10,000 that have failures.
//   - Outside a handler, each failure that no Flush has reported yet, unless it is from a handler that has ended.
//   - In a handler that has not passed its context to PublishAsync, each failure outside handlers during its run.
//
// So concurrent callers, such as the requests of a server, get an exact answer only from their own futures.
//
// If several calls are waiting when a record fails, each that these rules name gets the error. A later call of the same
// caller does not get it again. One error stands for all failures, and is an *UnknownOutcomeError if one of them is.
func (c *Client) Flush(ctx context.Context) error {
	flush := c.failedRecords.begin(c.callerOf(ctx), c.outlivedBy(ctx))
	defer flush.end()

	err := c.producer.awaitOutcomes(ctx)
	if err == nil {
		err = flush.report()
	}

	if err != nil {
		return fmt.Errorf("flush: %w", err)
	}
	return nil
}

// checkRecord refuses a record that the broker would refuse, so that it does not fail the rest of its batch.
func checkRecord(name string, r *batch.Record, limits *batch.Limits) error {
	if r.TTL < 0 || r.TTL > 0 && r.TTL < time.Millisecond {
		return &RejectedError{Op: "publish", Resource: name, Code: protocol.CodeInvalid,
			Text: fmt.Sprintf("TTL is %s; it must be 0 (none) or at least 1ms", r.TTL)}
	}
	return checkLimits("publish", name, r, limits)
}

// checkLimits refuses a record that is beyond the broker's limits.
func checkLimits(op, name string, r *batch.Record, limits *batch.Limits) error {
	err := batch.Check(r, limits)
	if err == nil {
		return nil
	}
	code := protocol.CodeInvalid
	if _, tooLarge := errors.AsType[*batch.LimitError](err); tooLarge {
		code = protocol.CodeTooLarge
	}
	return &RejectedError{Op: op, Resource: name, Code: code, Text: err.Error() + "; nothing was sent"}
}

// recordLimits are the broker's limits in the terms of package batch.
func recordLimits(l *protocol.Limits) batch.Limits {
	return batch.Limits{
		RecordBytes: int(min(l.RecordBytes, l.BatchBytes)), Records: int(l.BatchRecords), Bytes: int(l.BatchBytes),
	}
}
