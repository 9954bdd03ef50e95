package client

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/waxwing-mq/waxwing/protocol"
)

// Future is the pending result of one PublishAsync. Futures of one partition are completed in the order of its records.
type Future struct {
	batch *pubBatch
	index uint32 // position in the part
	part  uint16 // of the batch

	// Guarded by Client.failuresMu once the batch is done. Both are false unless it is a record of PublishAsync.
	unseen        bool // Wait has not returned its failure
	unseenInScope bool // Wait has not returned its failure in the scope that published it
}

// Done is closed when the outcome is known; Wait then returns at once.
func (f *Future) Done() <-chan struct{} { return f.batch.done.channel() }

// Wait returns where the record is, or why it is not there: *DeniedError, *RejectedError, *UnknownOutcomeError, or an
// error that matches ErrClosed or ErrTimeout. When ctx ends first the error is an *UnknownOutcomeError, because the
// record is still in flight; Wait may be called again.
func (f *Future) Wait(ctx context.Context) (Ack, error) {
	b := f.batch
	if !b.done.completed() {
		select {
		case <-b.done.channel():
		case <-ctx.Done():
			return Ack{}, b.unknownOutcome(errors.Join(ended(ctx), b.lastError()))
		}
	}

	if b.err != nil {
		f.markSeen(ctx)
	}
	return f.outcome()
}

// failed returns a future that has already failed.
func (p *producer) failed(topicName string, err error, scope *failureSet) *Future {
	b := &pubBatch{producer: p, parts: []protocol.PublishBatch{{Topic: topicName}}, err: err}
	f := &Future{batch: b}
	f.assign(scope)
	b.complete()
	return f
}

// outcome returns the record's result. The batch must be done.
func (f *Future) outcome() (Ack, error) {
	b := f.batch
	if b.err != nil {
		return Ack{}, b.err
	}
	p := &b.parts[f.part]
	stored := &b.stored[f.part]
	return Ack{
		Topic: p.Topic, Partition: p.Partition, Offset: stored.Offset + int64(f.index),
		Time: when(stored.TimeMs), Duplicate: stored.Duplicate,
	}, nil
}

// completion is a channel to be closed, which is made only if somebody waits for it.
type completion struct{ c atomic.Pointer[chan struct{}] }

// closedChannel is the channel of everything that is complete.
var closedChannel = func() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()

func (c *completion) completed() bool { return c.c.Load() == &closedChannel }

func (c *completion) channel() <-chan struct{} {
	if c.c.Load() == nil {
		c.c.CompareAndSwap(nil, new(make(chan struct{})))
	}
	return *c.c.Load()
}

// complete must be called only once.
func (c *completion) complete() {
	if waiting := c.c.Swap(&closedChannel); waiting != nil {
		close(*waiting)
	}
}
