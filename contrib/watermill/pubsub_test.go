package waxwingwatermill_test

import (
	"context"
	"net"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	waxwingwatermill "github.com/waxwing-mq/waxwing/contrib/watermill"
	"github.com/waxwing-mq/waxwing/waxwingtest"
)

var billing = waxwingwatermill.SubscriberOptions{Group: "billing"}

func subscribe(t *testing.T, sub message.Subscriber, topic string) <-chan *message.Message {
	t.Helper()
	messages, err := sub.Subscribe(t.Context(), topic)
	require.NoError(t, err)
	return messages
}

func TestLostConnections(t *testing.T) {
	var latest atomic.Pointer[net.Conn]
	opts := waxwingtest.New(t).ClientOptions("shop")
	opts.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		latest.Store(&conn)
		return conn, err
	}

	c, err := client.Dial(t.Context(), opts)
	require.NoError(t, err)
	t.Cleanup(func() { check(c.Close(context.Background())) })

	for _, group := range []string{"billing", ""} {
		pub, sub := open(t, c, waxwingwatermill.SubscriberOptions{Group: group})
		messages := subscribe(t, sub, "orders")
		for i := range 3 {
			id := strconv.Itoa(i)
			require.NoError(t, pub.Publish("orders", message.NewMessage(id, nil)))
			m := <-messages
			for ; m.UUID < id; m = <-messages { // at least once
				m.Ack()
			}
			require.Equal(t, id, m.UUID)
			(*latest.Load()).Close()
			m.Ack()
		}

		require.NoError(t, sub.Close())
	}
}

func TestRecords(t *testing.T) {
	c := waxwingtest.New(t).Client(t, "shop")
	_, sub := open(t, c, billing)
	messages := subscribe(t, sub, "orders")
	pub := waxwingwatermill.NewPublisher(c, waxwingwatermill.PublisherOptions{
		Key: func(_ string, m *message.Message) []byte { return []byte(m.UUID) }})
	err := pub.Publish("orders", message.NewMessage("large", make([]byte, 9<<20)), message.NewMessage("empty", nil))
	require.ErrorIs(t, err, client.ErrTooLarge)
	require.ErrorContains(t, err, "message large")
	m := <-messages
	r := waxwingwatermill.FromContext(m.Context())
	require.Equal(t, "empty", string(r.Key))
	require.NotNil(t, r.Body, "a tombstone")
	require.Empty(t, m.Metadata)
	m.Ack()

	var foreign client.Record
	foreign.Headers.Add("via", []byte("first"))
	foreign.Headers.Add("via", []byte("second"))
	_, err = c.Publish(t.Context(), "orders", foreign)
	require.NoError(t, err)
	m = <-messages
	require.Regexp(t, `^orders/\d+/0/1$`, m.UUID)
	require.Equal(t, message.Metadata{"via": "first"}, m.Metadata)
}

func TestClose(t *testing.T) {
	c := waxwingtest.New(t).Client(t, "shop")
	for i := range uint64(10) {
		pub, sub := open(t, c, billing)
		require.NoError(t, pub.Publish("orders", message.NewMessage("1", nil)))
		(<-subscribe(t, sub, "orders")).Ack()
		require.NoError(t, sub.Close())
		info, err := c.Groups().Get(t.Context(), "billing.orders")
		require.NoError(t, err)
		require.EqualValues(t, i+1, info.Positions[0].AckFloor, "the last ack is durable")

		_, err = sub.Subscribe(t.Context(), "orders")
		require.ErrorIs(t, err, client.ErrClosed)
		require.NoError(t, pub.Close())
		require.ErrorIs(t, pub.Publish("orders"), client.ErrClosed)
	}
}

func TestGroupErrors(t *testing.T) {
	c := waxwingtest.New(t).Client(t, "shop")
	log := watermill.NewCaptureLogger()
	_, sub := open(t, c, waxwingwatermill.SubscriberOptions{Group: "a", Logger: log})
	messages := subscribe(t, sub, "b.c")

	_, sameName := open(t, c, waxwingwatermill.SubscriberOptions{Group: "a.b"})
	_, err := sameName.Subscribe(t.Context(), "c")
	require.ErrorIs(t, err, client.ErrExists)

	byKey := client.GroupSpec{Order: client.OrderKey}
	_, ordered := open(t, c, waxwingwatermill.SubscriberOptions{Group: "a", GroupSpec: byKey})
	_, err = ordered.Subscribe(t.Context(), "b.c")
	require.ErrorIs(t, err, client.ErrExists)

	require.NoError(t, c.Groups().Delete(t.Context(), "a.b.c"))
	require.Nil(t, <-messages)
	require.ErrorIs(t, log.Captured()[watermill.ErrorLogLevel][0].Err, client.ErrNotFound)
}

func TestRightToConsume(t *testing.T) {
	broker := waxwingtest.NewWith(t, waxwingtest.Options{Policy: `
bindings:
  - identity: spiffe://test.example/client/ops
    allow: [{verbs: [publish, manage], topics: [">"]}, {verbs: [admin]}]
  - identity: spiffe://test.example/client/*
    allow: [{verbs: [consume], topics: [orders], groups: [billing.orders]}]
`})
	ops := broker.Client(t, "ops")
	pub, creator := open(t, ops, billing)
	_, sub := open(t, broker.Client(t, "billing"), billing)
	_, err := sub.Subscribe(t.Context(), "orders")
	require.ErrorIs(t, err, client.ErrDenied)

	require.NoError(t, creator.(message.SubscribeInitializer).SubscribeInitialize("orders"))
	require.NoError(t, pub.Publish("orders", message.NewMessage("1", nil)))
	messages := subscribe(t, sub, "orders")
	(<-messages).Ack()

	// Close would report an acknowledgement that the revocation has overtaken.
	require.Eventually(t, func() bool {
		g, err := ops.Groups().Get(t.Context(), "billing.orders")
		return err == nil && g.Positions[0].AckFloor == 1
	}, time.Minute, 10*time.Millisecond)

	_, err = admin.New(ops).Revocations().Add(t.Context(),
		admin.Revocation{Identity: "spiffe://test.example/client/billing"},
		admin.RevokeOptions{})
	require.NoError(t, err)
	require.Nil(t, <-messages)
}
