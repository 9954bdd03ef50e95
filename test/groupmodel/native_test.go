package groupmodel

import (
	"context"
	"errors"
	"time"

	"github.com/waxwing-mq/waxwing/client"
)

// errUnconfirmed stands for the outcome of a settlement that the client does not report.
var errUnconfirmed = errors.New("the outcome is not reported")

// nativeProcess returns the program of a member that uses the Go client. When ctx ends, it finishes its jobs first.
func (m *member) nativeProcess() func(context.Context) error {
	options := m.scenario.clientOptions("member/"+m.name, m.node)
	options.Dialer = m.dial
	options.BatchBytes = quotaBytes

	return func(ctx context.Context) error {
		c, err := client.Dial(ctx, options)
		if err != nil {
			return err
		}
		alive, exit := context.WithCancel(m.scenario.t.Context())
		defer func() {
			exit()
			c.Close(alive)
		}()

		if m.style == "Consume" {
			return m.consume(ctx, alive, exit, c)
		}
		return m.fetch(ctx, alive, c)
	}
}

func (m *member) consume(ctx, alive context.Context, exit func(), c *client.Client) error {
	stopWatching := context.AfterFunc(alive, func() { c.Close(alive) })
	defer stopWatching()

	options := client.ConsumeOptions{Concurrency: min(m.width, 8), Grace: roundTimeMax}
	return c.Consume(ctx, m.group.name, options, func(_ context.Context, d *client.Delivery) error {
		l := m.nativeLease(c, d, func(context.Context) error { return errUnconfirmed })
		switch l.behaviour {
		case hangs: // Consume extends every lease.
			l.behaviour = fails
		case panics: // A panic in one of its goroutines ends the process.
			l.behaviour = crashes
		}

		err := m.workThrough(alive, []lease{l})
		if err != nil {
			exit()
		}
		return err
	})
}

func (m *member) fetch(ctx, alive context.Context, c *client.Client) error {
	consumer, err := c.OpenConsumer(ctx, m.group.name, client.ConsumeOptions{})
	if err != nil {
		return err
	}

	for err == nil {
		var deliveries []*client.Delivery
		deliveries, err = consumer.Fetch(ctx, m.width, roundTimeMax)
		if err != nil {
			break
		}

		var leases []lease
		for _, d := range deliveries {
			l := m.nativeLease(c, d, consumer.Flush)
			l.abandon = d.KeepAlive()
			leases = append(leases, l)
		}
		err = m.workThrough(alive, leases)
	}

	if !errors.Is(err, errCrash) {
		consumer.Close()
	}
	return err
}

// nativeLease tells the model of a delivery. flush waits for the answer to a settlement that does not wait itself.
func (m *member) nativeLease(c *client.Client, d *client.Delivery, flush func(context.Context) error) lease {
	l := lease{run: m.receive(d.Body, place{d.Partition, d.Offset}, d.Attempt), abandon: func() {}}

	l.settle = func(ctx context.Context, b behaviour) error {
		switch b {
		case rejects:
			return d.Term(ctx, "rejected")
		case fails:
			d.Nack()
			return flush(ctx)
		case postpones:
			return errors.Join(d.Postpone(postponeDelay), flush(ctx))
		case releases:
			d.Release()
			return flush(ctx)
		}
		return d.AckSync(ctx)
	}

	// The quota lets one of these records pass in a second, so they take longer than the lease lasts.
	l.publish = func(ctx context.Context) {
		var last *client.Future
		for range m.group.ackWait/time.Second + 3 {
			last = c.PublishAsync(ctx, "results", client.Record{Body: make([]byte, quotaBytes)})
		}
		_, _ = last.Wait(ctx) // Only the delay matters.
	}
	return l
}
