package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

const (
	leaveTimeout     = 5 * time.Second // for the answers to the last acknowledgements of Consume
	interruptTimeout = time.Second     // for a handler whose context has ended
)

// Consume joins a group and calls fn for every record, one at a time unless ConsumeOptions.Concurrency says otherwise.
// If fn returns nil, the record is acknowledged. After an error it is delivered again after the group's backoff, and
// Consume continues (ConsumeOptions.OnError). If that was its last delivery, the dead record keeps the text of the
// error. fn may take as long as it needs: the record stays with this member meanwhile. If it is lost nevertheless, the
// context of fn ends with the cause ErrLeaseLost (see Delivery.KeepAliveContext), and an error of fn does not count.
// An acknowledgement that did not count is logged (Options.Logger). The acknowledgement does not wait for records of
// PublishAsync: fn must return the error of Flush, called with its context.
//
// To stop, end ctx. The context of fn has the values of ctx, and ends ConsumeOptions.Grace later. If fn fails after the
// end of ctx, or ignores the end of its own context for a second, or Client.Close is called meanwhile, the record
// returns to the group and this delivery does not count. Neither do the records that fn never got.
//
// Consume returns with the error of ctx, with an error that ends the membership, or with nil after Client.Close. It
// first waits for all calls of fn, and then up to 5 s until their acknowledgements are durable. If they are not,
// Client.Close returns an error.
func (c *Client) Consume(ctx context.Context, group string, o ConsumeOptions,
	fn func(context.Context, *Delivery) error) error {
	setDefault(&o.Concurrency, 1)
	setDefault(&o.Window, max(DefaultConsumeWindow, o.Concurrency))
	if o.Concurrency < 0 || o.Concurrency > o.Window {
		return fmt.Errorf("%s: %w: Concurrency is %d; it must be from 1 to the Window of %d", where("consume", group),
			ErrOptions, o.Concurrency, o.Window)
	}

	k, err := c.openConsumer(ctx, group, o.Window, o.Concurrency)
	if err != nil {
		return err
	}
	defer k.leave()

	w := &workers{Consumer: k, fn: fn, onError: o.OnError}
	if w.onError == nil {
		w.onError = k.logFailure
	}

	ctx, w.stop = context.WithCancel(ctx)
	working, stop := k.withGrace(ctx, cmp.Or(o.Grace, DefaultConsumeGrace))
	defer stop()
	defer w.stop()

	var others sync.WaitGroup
	for range o.Concurrency - 1 {
		others.Go(func() { w.run(ctx, working) })
	}

	w.run(ctx, working)
	others.Wait()
	k.markEndSeen(w.err)
	return w.err
}

// workers run the handler of Consume.
type workers struct {
	*Consumer
	fn      func(context.Context, *Delivery) error
	onError func(*Delivery, error) error
	stop    context.CancelFunc

	failing sync.Mutex // held during onError
	once    sync.Once
	err     error // why the first worker has ended
}

// run handles one record after the other until ctx ends. The first worker that ends stops the others.
func (w *workers) run(ctx, working context.Context) {
	var end error
	for d, err := range w.Deliveries(ctx) {
		if end = err; end == nil {
			end = w.handle(ctx, working, d)
		}
		if end != nil {
			break
		}
	}
	w.once.Do(func() { w.err = end })
	w.stop()
}

// handle calls the handler, and settles the record. An error ends Consume.
func (w *workers) handle(ctx, working context.Context, d *Delivery) error {
	work, stop := d.keepAlive(working, true)
	defer stop() // also after a panic, which is a failed delivery

	scope := newHandlerScope(work)
	defer scope.ended.Store(true)

	switch err := w.fn(scope, d); {
	case err == nil:
		d.settle(d.item(protocol.SettleAck), func(err error) {
			if errors.Is(err, ErrStaleDelivery) {
				w.client.log.Warn("acknowledged too late", "group", w.group, "topic", d.Topic, "partition", d.Partition,
					"offset", d.Offset, "attempt", d.Attempt)
			}
		})
	case ctx.Err() != nil || work.Err() != nil: // the stop or the lost lease may be the cause
		d.Release()
	default:
		d.NackWith(NackOptions{Reason: err.Error()})
		w.failing.Lock()
		defer w.failing.Unlock()
		if err := w.onError(d, err); err != nil {
			return withEnd(ctx, fmt.Errorf("%s: record %s/%d@%d: %w", w.where(), d.Topic, d.Partition, d.Offset, err))
		}
	}
	return nil
}

func (c *Consumer) logFailure(d *Delivery, err error) error {
	cmp.Or(c.client.opts.Logger, slog.Default()).Warn("handler failed", "group", c.group, "topic", d.Topic,
		"partition", d.Partition, "offset", d.Offset, "attempt", d.Attempt, "error", err)
	return nil
}

// withGrace returns a context that ends later than ctx. If the handler still runs then, the member leaves without it:
// the process may soon be killed, and a lost connection would count as a failed delivery.
func (c *Consumer) withGrace(ctx context.Context, grace time.Duration) (_ context.Context, stop func()) {
	working, interrupt := context.WithCancel(context.WithoutCancel(ctx))
	return working, tick.Start(context.Background(), func(running context.Context) {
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

func (c *Consumer) leave() {
	ctx, cancel := context.WithTimeout(context.Background(), leaveTimeout)
	defer cancel()
	if err := c.closeWithin(ctx); err != nil {
		c.client.log.Warn("handled records may be delivered again", "error", err)
	}
}
