package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

const (
	leaveTimeout     = 5 * time.Second // how long Consume waits for the answers to its last acknowledgements
	interruptTimeout = time.Second     // how long a handler keeps its record after its context has ended
)

// Consume joins a group and calls fn for every record, one at a time unless ConsumeOptions.Concurrency says otherwise.
//
// If fn returns nil before its context ends, the record is acknowledged. If fn returns an error, the record is
// delivered again after the group's backoff, and Consume continues (see ConsumeOptions.OnError). If that was its last
// delivery, the dead record keeps the text of the error. The acknowledgement does not wait for records that fn has only
// queued: fn must add them to a PublishSet, and return the error of its Wait. To wait without using up an attempt,
// return Postpone.
//
// Each failure is logged. So is a panic of fn, with its stack; Consume does not stop the panic.
//
// Without ConsumeOptions.Timeout, fn may take as long as it needs, because Consume keeps extending the record's lease.
// If the lease is lost nevertheless, the context of fn ends with the cause ErrLeaseLost (see
// Delivery.KeepAliveContext), and the record is delivered again. An acknowledgement that came too late is logged to
// Options.Logger.
//
// To stop, end ctx. The context of fn has the values of ctx, and ends ConsumeOptions.Grace later. Records that fn never
// got return to the group, and do not count as delivered. So does the record that fn is working on, if fn fails after
// the end of ctx, if its own context ends, or if Client.Close is called meanwhile.
//
// Consume returns with the error of ctx, with an error of OnError or one that ends the membership, or with nil after
// Client.Close. It first waits for all calls of fn that are within their time limit, and then up to 5 s until their
// acknowledgements are durable. If they are not, Client.Close returns an error.
func (c *Client) Consume(ctx context.Context, group string, o ConsumeOptions,
	fn func(context.Context, *Delivery) error) error {
	setDefault(&o.Concurrency, 1)
	setDefault(&o.Window, max(DefaultConsumeWindow, o.Concurrency))
	if o.Concurrency < 0 || o.Concurrency > o.Window {
		return fmt.Errorf("%s: %w: Concurrency is %d; it must be from 1 to the Window of %d", describeOp("consume", group),
			ErrOptions, o.Concurrency, o.Window)
	}
	if o.Timeout < 0 {
		return fmt.Errorf("%s: %w: Timeout is %v; use 0 for no limit", describeOp("consume", group), ErrOptions, o.Timeout)
	}

	consumer, err := c.openConsumer(ctx, group, o.Window, o.Concurrency)
	if err != nil {
		return err
	}
	defer consumer.leave()

	w := &workers{Consumer: consumer, fn: fn, onError: o.OnError, timeout: o.Timeout,
		stuckMax: max(stuckAllowed, o.Concurrency)}

	// The end of ctx stops the workers from taking new records. handlerCtx lasts longer, so that running handlers can
	// finish.
	ctx, w.stop = context.WithCancel(ctx)
	handlerCtx, stop := consumer.withGrace(ctx, cmp.Or(o.Grace, DefaultConsumeGrace))
	defer stop()
	defer w.stop()

	// The calling goroutine is one of the workers.
	var others sync.WaitGroup
	for range o.Concurrency - 1 {
		others.Go(func() { w.run(ctx, handlerCtx) })
	}
	w.run(ctx, handlerCtx)
	others.Wait()

	// If this error says why the membership has ended, Client.Close need not report the settlements that were lost then.
	consumer.markEndSeen(w.err)
	return w.err
}

// workers run the handler of Consume.
type workers struct {
	*Consumer
	fn      func(context.Context, *Delivery) error
	onError func(*Delivery, error) error // may be nil
	timeout time.Duration                // 0 means no limit
	stop    context.CancelFunc

	stuck    atomic.Int64 // the handlers that still run, although their deliveries have failed
	stuckMax int

	onErrorMu sync.Mutex // keeps calls of onError from overlapping
	once      sync.Once
	err       error // why the first worker has ended
}

// run handles one record after the other until ctx ends. The first worker that ends stops the others.
func (w *workers) run(ctx, handlerCtx context.Context) {
	for d, err := range w.Deliveries(ctx) {
		if err != nil {
			w.stopWith(err)
			return
		}

		w.handle(ctx, handlerCtx, d)
	}
	w.stopWith(nil)
}

// stopWith stops all workers. Consume returns the error of the first call.
func (w *workers) stopWith(err error) {
	w.once.Do(func() { w.err = err })
	w.stop()
}

// handle calls the handler while it keeps the record's lease alive, and then settles the record.
func (w *workers) handle(ctx, handlerCtx context.Context, d *Delivery) {
	leaseCtx, stop := d.keepAlive(handlerCtx, true)
	defer stop() // also after a panic, which is a failed delivery

	outcome := w.callWithin(leaseCtx, d)
	err := w.settle(ctx, leaseCtx, d, outcome)
	if err == nil {
		err = w.checkStuck()
	}
	if err != nil {
		w.stopWith(err)
	}
}

// settle settles a record whose handler has ended with err. It returns an error only if OnError wants Consume to end.
func (w *workers) settle(ctx, leaseCtx context.Context, d *Delivery, err error) error {
	postponement, postponed := errors.AsType[*PostponeError](err)

	switch {
	case err == nil && leaseCtx.Err() != nil:
		// The handler may have returned because of the interruption, with its work undone.
		w.loggerFor(d).Warn("handler returned after its context had ended, so the record is not acknowledged",
			"cause", context.Cause(leaseCtx))
		d.Release()
	case err == nil:
		d.settle(d.item(protocol.SettleAck), func(err error) {
			if errors.Is(err, ErrStaleDelivery) {
				w.client.log.Warn("acknowledged too late: the record may be handled twice; check for a lost connection or a "+
					"reset of the group",
					"group", w.group, "topic", d.Topic, "partition", d.Partition, "offset", d.Offset, "attempt", d.Attempt)
			}
		})
	case postponed:
		d.postpone(postponement.delay)
	case ctx.Err() != nil || leaseCtx.Err() != nil:
		// The shutdown or the lost lease may have caused the error, so the record is not charged with a failed delivery.
		d.Release()
	case w.client.producer.closing():
		// Client.Close refuses the handler's publishes before it ends the consumer. Wait for that end, because a record
		// that is released earlier would come straight back.
		<-leaseCtx.Done()
		d.Release()
	default:
		d.NackWith(NackOptions{Reason: err.Error()})
		return w.report(ctx, d, err)
	}
	return nil
}

// report logs the error of a delivery, and passes it to OnError. It returns an error if that wants Consume to end.
func (w *workers) report(ctx context.Context, d *Delivery, failure error) error {
	w.loggerFor(d).Warn("handler failed", "error", failure)
	if w.onError == nil {
		return nil
	}

	w.onErrorMu.Lock()
	defer w.onErrorMu.Unlock()

	err := w.onError(d, failure)
	if err == nil {
		return nil
	}
	return withContextError(ctx, fmt.Errorf("%s: record %s/%d@%d: %w", w.describe(), d.Topic, d.Partition, d.Offset, err))
}

// loggerFor returns the logger for the failure of a delivery.
func (c *Consumer) loggerFor(d *Delivery) *slog.Logger {
	return c.client.log.With("group", c.group, "topic", d.Topic,
		"partition", d.Partition, "offset", d.Offset, "attempt", d.Attempt)
}

// withGrace returns the context for handlers, which ends grace after ctx. If a handler still runs interruptTimeout
// later, the member leaves the group without waiting for it: the process may soon be killed, and a lost connection
// would count as a failed delivery.
func (c *Consumer) withGrace(ctx context.Context, grace time.Duration) (_ context.Context, stop func()) {
	handlerCtx, interrupt := context.WithCancel(context.WithoutCancel(ctx))
	return handlerCtx, tick.Start(context.Background(), func(running context.Context) {
		select {
		case <-ctx.Done():
			tick.Pause(running, grace)
		case <-running.Done():
		}
		interrupt()
		if tick.Pause(running, interruptTimeout) {
			c.leave()
		}
	})
}

// leave ends the membership of Consume. It has its own timeout, because the caller's context has usually ended.
func (c *Consumer) leave() {
	ctx, cancel := context.WithTimeout(context.Background(), leaveTimeout)
	defer cancel()
	if err := c.closeWithin(ctx); err != nil {
		c.client.log.Warn("handled records may be delivered again, because the consumer closed before the broker confirmed "+
			"their acks", "error", err)
	}
}
