package publish

import (
	"context"
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/client"
)

// Report describes the acknowledged orders, also after an error.
type Report struct {
	Identity    string `json:"identity"` // as the broker sees the service
	Node        string `json:"node"`
	Topic       string `json:"topic"`
	Count       int    `json:"count"` // acknowledged orders
	FirstOffset int64  `json:"first_offset"`
	LastOffset  int64  `json:"last_offset"`
	Checksum    string `json:"checksum"`   // over the acknowledged orders
	Duplicates  int    `json:"duplicates"` // resends that the broker recognised
	Connections int    `json:"connections"`
	Resumed     bool   `json:"resumed"` // the last connection resumed its TLS session
	DurationMs  int64  `json:"duration_ms"`
}

// inFlight limits the unacknowledged orders.
const inFlight = 8192

// Run publishes cfg.Count orders and waits for every acknowledgement.
func Run(ctx context.Context, cfg Config) (Report, error) {
	cfg = cfg.withDefaults()
	report := Report{Topic: cfg.Topic, FirstOffset: -1, LastOffset: -1}

	// The channel counts the connections. OnEvent runs in another goroutine.
	connections := make(chan struct{}, 1024)
	c, err := client.Dial(ctx, client.Options{
		Servers: cfg.Servers, ServerName: cfg.ServerName,
		CertFile: cfg.CertFile, KeyFile: cfg.KeyFile, CAFile: cfg.CAFile,
		Name: "orders example",
		OnEvent: func(e client.Event) {
			if _, ok := e.(*client.ConnectedEvent); ok {
				connections <- struct{}{}
			}
		},
	})
	if err != nil {
		return report, err
	}

	start := time.Now()
	err = publishAll(ctx, c, cfg, &report)
	report.DurationMs = time.Since(start).Milliseconds()

	welcome := c.Welcome()
	report.Identity = welcome.Identity
	report.Node = welcome.Node
	report.Resumed = welcome.Resumed

	closeErr := c.Close(context.WithoutCancel(ctx))
	if err == nil {
		err = closeErr
	}

	report.Connections = len(connections)
	return report, err
}

// publishAll publishes all orders with at most inFlight unacknowledged ones.
func publishAll(ctx context.Context, c *client.Client, cfg Config, report *Report) error {
	sum := newChecksum()
	defer func() { report.Checksum = sum.String() }()

	var waiting []pending
	for n := range cfg.Count {
		order := orderNumber(n)
		body, err := order.encode()
		if err != nil {
			return err
		}

		future := c.PublishAsync(ctx, cfg.Topic, client.Record{Key: []byte(order.Customer), Body: body})
		waiting = append(waiting, pending{body, future})
		if len(waiting) < inFlight {
			continue
		}

		// Wait only for the older half, so that the newer half keeps the connection busy.
		half := waiting[:inFlight/2]
		if err := awaitAcks(ctx, half, sum, report); err != nil {
			return err
		}
		left := copy(waiting, waiting[len(half):])
		waiting = waiting[:left]
	}

	return awaitAcks(ctx, waiting, sum, report)
}

// pending is an unacknowledged order.
type pending struct {
	body   []byte
	future *client.Future
}

// awaitAcks waits for acknowledgements and counts them.
func awaitAcks(ctx context.Context, waiting []pending, sum checksum, report *Report) error {
	for _, p := range waiting {
		ack, err := p.future.Wait(ctx)
		if err != nil {
			return fmt.Errorf("order %d: %w", report.Count, err)
		}
		report.count(ack)
		sum.add(p.body)
	}
	return nil
}

func (r *Report) count(ack client.Ack) {
	if r.Count == 0 {
		r.FirstOffset = ack.Offset
	}
	r.Count++
	r.LastOffset = ack.Offset
	if ack.Duplicate {
		r.Duplicates++
	}
}
