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
	index uint32 // the record's position in its part
	part  uint16 // the index in batch.parts

	// unread says that the record is from PublishAsync, and that no Wait has returned its failure. Once the batch is done,
	// it is guarded by ledger.mu.
	unread bool
}

// Done is closed when the outcome is known; Wait then returns at once.
func (f *Future) Done() <-chan struct{} { return f.batch.done.channel() }

// Wait waits for the record's outcome, and returns its position. Errors include *DeniedError, *RejectedError,
// *UnknownOutcomeError, or one that matches ErrClosed or ErrTimeout. Test for *UnknownOutcomeError first: it can wrap
// the others, and the record may then be stored.
//
// If ctx ends first, the error is an *UnknownOutcomeError, because the record is still in flight. Wait may be called
// again, and from several goroutines.
func (f *Future) Wait(ctx context.Context) (Ack, error) {
	b := f.batch
	if !b.done.completed() {
		select {
		case <-b.done.channel():
		case <-ctx.Done():
			return Ack{}, b.unknownOutcome(errors.Join(contextError(ctx), b.lastError()))
		}
	}

	ack, err := f.outcome()
	if err != nil {
		f.markRead()
	}
	return ack, err
}

// failed returns a future that has already failed.
func (p *producer) failed(topicName string, err error, caller callerID) *Future {
	b := &pubBatch{producer: p, parts: []protocol.PublishBatch{{Topic: topicName}}, err: err}
	f := &Future{batch: b}
	f.assign(caller)
	b.complete()
	return f
}

// outcome returns the record's result. The batch must be done.
func (f *Future) outcome() (Ack, error) {
	b := f.batch
	outcome := b.outcomeOf(f.part, f.index)
	if outcome.err != nil {
		return Ack{}, outcome.err
	}

	p := &b.parts[f.part]
	stored := &outcome.stored
	return Ack{
		Topic: p.Topic, Partition: p.Partition, Offset: stored.Offset,
		Time: timeOf(stored.TimeMs), Duplicate: stored.Duplicate,
	}, nil
}

// completion signals that a batch is done. It allocates its channel only if somebody waits.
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
