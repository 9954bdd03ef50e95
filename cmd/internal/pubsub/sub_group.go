package pubsub

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// errSettled stops a member with --stop-at-end once all records that existed at its start are settled.
var errSettled = errors.New("everything is settled")

// endEvery is how often --stop-at-end checks the group.
const endEvery = 250 * time.Millisecond

// errNotSettled ends a command that could not settle some records. It has printed each reason before.
var errNotSettled = errors.New("not every record was settled as asked; the group may deliver some again")

// checkGroup checks the flags of sub -g.
func (o *SubOptions) checkGroup() error {
	switch {
	case o.ack != "auto" && o.ack != "manual" && o.ack != "none":
		return cli.UsageError("--ack %q: give auto, manual or none", o.ack)
	case o.exec != "" && o.ack != "auto":
		return cli.UsageError("sub -g: with --exec, the exit code settles each record; omit --ack %s", o.ack)
	case o.StopAtEnd && o.ack == "none":
		return cli.UsageError("sub -g: --stop-at-end never stops with --ack none, which settles nothing; use -n or --wait")
	case o.concurrency < 1 || o.concurrency > client.DefaultConsumeWindow:
		return cli.UsageError("--concurrency %d: give a number from 1 to %d", o.concurrency, client.DefaultConsumeWindow)
	case o.Count < 0:
		return cli.UsageError("-n %d: the number must not be negative", o.Count)
	}
	return nil
}

// openMax is how many records are printed and not settled with --ack manual and none.
const openMax = 256

// window returns how many records the member may hold: no more than it will handle.
func (o *SubOptions) window() int {
	window := client.DefaultConsumeWindow
	if o.exec != "" { // a command takes longer than a delivery
		window = o.concurrency
	} else if o.ack != "auto" {
		window = openMax
	}
	return min(cmp.Or(o.Count, window), window)
}

// consume consumes as a member of a group until ctx ends or a limit is reached.
func consume(ctx context.Context, a *cli.App, o *SubOptions) error {
	if err := o.checkGroup(); err != nil {
		return err
	}
	return a.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
		ctx, cancel, quiet := o.withIdleTimer(ctx)
		defer cancel(nil)

		if o.StopAtEnd {
			info, err := c.Groups().Get(ctx, o.group)
			if err != nil {
				return err
			}
			go func() { cancel(untilSettled(ctx, c, &info)) }()
		}

		k, err := c.OpenConsumer(ctx, o.group, client.ConsumeOptions{Window: o.window()})
		if errors.Is(err, errSettled) {
			return nil
		}
		if err != nil {
			return err
		}

		work := handle
		if o.exec != "" {
			work = execute
		}

		shown, err := work(ctx, a, k, o, quiet)
		if err == nil && ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		if errors.Is(err, errSettled) {
			err = nil
		}
		return errors.Join(ending(ctx, c, err, shown), k.Close())
	})
}

// untilSettled waits until all records before the ends in info are settled, replayed ones included.
func untilSettled(ctx context.Context, c *client.Client, info *client.GroupInfo) error {
	type partitionKey struct {
		topic     string
		partition uint32
	}

	ends := map[partitionKey]int64{}
	for _, p := range info.Positions {
		ends[partitionKey{p.Topic, p.Partition}] = p.End
	}

	for {
		open := false
		for _, p := range info.Positions {
			open = open || p.AckFloor < ends[partitionKey{p.Topic, p.Partition}] || p.Replayed > 0
		}

		if !open {
			return errSettled
		}
		if !tick.Pause(ctx, endEvery) {
			return context.Cause(ctx)
		}

		now, err := c.Groups().Get(ctx, info.Name)
		if err != nil {
			return err
		}
		info = &now
	}
}

// handle prints records one by one, settles and counts them.
func handle(ctx context.Context, a *cli.App, k *client.Consumer, o *SubOptions, quiet *idleTimer) (shown int,
	err error) {
	p := NewPrinter(a, o.Headers)
	defer p.Flush()
	var m *manualAcks
	switch o.ack {
	case "manual":
		m = newManualAcks(a)
		p.handles = true
		defer m.release()
		var cancel context.CancelFunc
		ctx, cancel = context.WithCancel(ctx)
		defer cancel()
		go func() { m.readLoop(ctx); cancel() }()
	case "none":
		a.Infof("nothing is acknowledged: these records will be delivered again, and this counts as a delivery")
	}
	for d, err := range k.Deliveries(ctx) {
		if err != nil && ctx.Err() != nil {
			break
		}
		if err != nil {
			return shown, err
		}

		// Waiting for a slow reader is not waiting for a record.
		quiet.Stop()
		if m != nil {
			m.hold(d)
		}
		err := p.Print(&d.Message)
		if err == nil && o.ack == "auto" {
			err = awaitReader(ctx, a.Stdout) // what waits in a pipe can still be lost
		}
		if err != nil {
			d.Release() // the record is not at fault
			return shown, err
		}
		if o.ack == "auto" {
			d.Ack()
		}
		quiet.restart()

		shown++
		if o.Count > 0 && shown == o.Count {
			break
		}
	}
	if m != nil {
		m.wait(ctx)
		return shown, m.outcome()
	}
	return shown, nil
}
