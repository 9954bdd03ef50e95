package bench

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/waxwing-mq/waxwing/client"
)

// fetchMax is how many records a member fetches at once.
const fetchMax = 512

// waxwing is a connection to Waxwing. The first one of a run also is its Broker.
type waxwing struct {
	client  *client.Client
	options client.Options
	pattern string // matches the topics of the run
}

func (w *waxwing) Dial(ctx context.Context) (Conn, error) {
	c, err := client.Dial(ctx, w.options)
	return &waxwing{c, w.options, w.pattern}, err
}

func (w *waxwing) Close(ctx context.Context) error { return w.client.Close(ctx) }

func (w *waxwing) CreateGroup(ctx context.Context, name string) error {
	_, err := w.client.Groups().Create(ctx, name, client.GroupSpec{Topics: []string{w.pattern}}, client.Earliest())
	return err
}

// Pause is a command of the log, so the answer includes everything published and settled before.
func (w *waxwing) Pause(ctx context.Context, group string, paused bool) (unsettled uint64, err error) {
	change := w.client.Groups().Resume
	if paused {
		change = w.client.Groups().Pause
	}
	info, err := change(ctx, group)
	for _, p := range info.Positions {
		unsettled += p.Pending + p.Parked + p.Lost
	}
	return unsettled, err
}

func (w *waxwing) Publish(ctx context.Context, topic string, partition uint32, body []byte) Future {
	return future{w.client.PublishAsync(ctx, topic, client.Record{Body: body}, client.ToPartition(partition))}
}

type future struct{ *client.Future }

func (f future) Wait(ctx context.Context) error {
	_, err := f.Future.Wait(ctx)
	return err
}

func (w *waxwing) Subscribe(ctx context.Context, toEnd bool) (Subscription, error) {
	sub, err := w.client.Subscribe(ctx, client.SubscribeOptions{Topics: []string{w.pattern}, From: client.Earliest(),
		StopAtEnd: toEnd})
	return subscription{sub}, err
}

type subscription struct{ *client.Subscription }

func (s subscription) Next(ctx context.Context) ([]byte, error) {
	m, err := s.Subscription.Next(ctx)
	if err != nil {
		return nil, closedAsEOF(err)
	}
	return m.Body, nil
}

func closedAsEOF(err error) error {
	if errors.Is(err, client.ErrClosed) {
		return io.EOF
	}
	return err
}

func (w *waxwing) Join(ctx context.Context, group string, hold int) (Member, error) {
	k, err := w.client.OpenConsumer(ctx, group, client.ConsumeOptions{Window: hold})
	return &member{Consumer: k}, err
}

type member struct {
	*client.Consumer
	fetched []*client.Delivery
}

func (m *member) Fetch(ctx context.Context, list []Delivery) (_ []Delivery, err error) {
	m.fetched, err = m.Consumer.Fetch(ctx, fetchMax, time.Hour)
	for _, d := range m.fetched {
		list = append(list, Delivery{d.Body, d.Attempt > 1})
	}
	return list, closedAsEOF(err)
}

func (m *member) Ack(context.Context) error {
	for _, d := range m.fetched {
		d.Ack()
	}
	return nil
}
