package client

import (
	"context"
	"errors"

	"github.com/waxwing-mq/waxwing/protocol"
)

// Future is the pending result of one PublishAsync. Futures of one partition are completed in the order of its records.
type Future struct {
	batch *pubBatch
	part  uint32 // of the batch
	index uint32 // position in the part
}

// Done is closed when the outcome is known; Wait then returns at once.
func (f *Future) Done() <-chan struct{} { return f.batch.done }

// Wait returns where the record is, or why it is not there: *DeniedError, *RejectedError, *UnknownOutcomeError, or an
// error that matches ErrClosed or ErrTimeout. When ctx ends first the error is an *UnknownOutcomeError, because the
// record is still in flight; Wait may be called again.
func (f *Future) Wait(ctx context.Context) (Ack, error) {
	b := f.batch
	select {
	case <-b.done:
		return f.outcome()
	default:
	}
	select {
	case <-b.done:
		return f.outcome()
	case <-ctx.Done():
		return Ack{}, b.unknownOutcome(errors.Join(ended(ctx), b.lastError()))
	}
}

// failed returns a future that has already failed.
func failed(topicName string, err error) *Future {
	b := &pubBatch{parts: []protocol.AtomicPart{{Topic: topicName}}, done: make(chan struct{}), err: err}
	close(b.done)
	return &Future{batch: b}
}

// outcome returns the record's result. The batch must be done.
func (f *Future) outcome() (Ack, error) {
	b := f.batch
	if b.err != nil {
		return Ack{}, b.err
	}
	p := &b.parts[f.part]
	return Ack{
		Topic: p.Topic, Partition: p.Partition, Offset: b.answer.Offsets[f.part] + int64(f.index),
		Time: when(b.answer.TimeMs), Duplicate: b.answer.Duplicate,
	}, nil
}
