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
// Errors: *DeniedError and *RejectedError say that the record is not stored;
// *UnknownOutcomeError says that it may be, for example because ctx ended first. A
// record is never stored twice by the client's own retries.
func (c *Client) Publish(ctx context.Context, topicName string, r Record, opts ...PublishOption) (Ack, error) {
	if opt := optionsOf(opts); opt.atomic() {
		acks, err := c.PublishAtomic(ctx, AtomicRecord{topicName, r, opts})
		if err != nil {
			return Ack{}, err
		}
		return acks[0], nil
	}
	return c.PublishAsync(ctx, topicName, r, opts...).Wait(ctx)
}

// PublishAsync queues a record and returns without waiting for the broker, so that many are sent together. It waits
// only while Options.WindowBytes of records are unacknowledged; ctx bounds that wait and nothing else. A new topic is
// looked up in the background. The record's slices may be reused at once.
//
// Wait for every future or call Flush, because errors are reported there. Records of one partition are stored in the
// order of the calls.
func (c *Client) PublishAsync(ctx context.Context, topicName string, r Record, opts ...PublishOption) *Future {
	if err := checkContext(ctx, "publish", topicName); err != nil {
		return failed(topicName, err)
	}
	opt := optionsOf(opts)
	if opt.atomic() {
		return failed(topicName,
			&RejectedError{Op: "publish", Resource: topicName, Code: protocol.CodeInvalid,
				Text: "ExpectOffset and ExpectIncarnation need Publish and PublishAtomic; nothing was sent"})
	}
	rec := batch.Record(r)
	f, err := c.producer.add(ctx, topicName, &rec, opt)
	if err != nil {
		return failed(topicName, err)
	}
	return f
}

// Flush waits until every record that was published before has its outcome, and
// returns the first error among those that had none yet.
func (c *Client) Flush(ctx context.Context) error {
	if err := c.producer.flush(ctx); err != nil {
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
