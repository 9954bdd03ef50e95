package integration

import (
	"bytes"
	"context"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestLargestRecord configures the largest record that can be configured, and sends one wherever a record can go: no
// path has a smaller limit of its own.
func TestLargestRecord(t *testing.T) {
	suite.Need(t, suite.Full)
	limits := session.DefaultLimits()
	limits.RecordBytes = protocol.RecordBytesMax
	limits.BatchBytes = protocol.RecordBytesMax
	limits.WindowBytes = protocol.RecordBytesMax
	n := brokertest.Start(t, brokertest.Options{Limits: limits})
	c := dial(t, n, "orders")
	ctx := t.Context()
	record := client.Record{Body: bytes.Repeat([]byte("x"), protocol.RecordBytesMax-100)}
	fails := func(err error) bool {
		if err != nil {
			t.Error(err)
		}
		return err != nil
	}
	first := func(name string) {
		t.Helper()
		sub, err := c.Subscribe(ctx, client.SubscribeOptions{Topics: []string{name}, From: client.Earliest()})
		if fails(err) {
			return
		}
		defer sub.Close()
		if m, err := sub.Next(ctx); !fails(err) && !bytes.Equal(m.Body, record.Body) {
			t.Errorf("%s has a record of %d bytes", name, len(m.Body))
		}
	}

	_, err := c.Publish(ctx, "plain", record)
	fails(err)
	first("plain")
	_, err = c.PublishAtomic(ctx, client.AtomicRecord{Topic: "atomic", Record: record})
	fails(err)
	first("atomic")
	_, err = c.Schedule(ctx, "later", record, client.Delay(time.Millisecond))
	fails(err)
	first("later")

	groups := c.Groups()
	_, err = groups.Create(ctx, "g", client.GroupSpec{Topics: []string{"plain"}, DeadLetter: "dead"},
		client.Earliest())
	fails(err)
	k, err := c.OpenConsumer(ctx, "g", client.ConsumeOptions{})
	if fails(err) {
		return
	}
	defer k.Close()
	take := func() *client.Delivery {
		t.Helper()
		d, err := k.Next(ctx)
		if fails(err) || !bytes.Equal(d.Body, record.Body) {
			t.FailNow()
		}
		return d
	}
	fails(take().Term(ctx, "nobody can handle it"))
	first("dead")
	for dead, err := range groups.PeekDeadRecords(ctx, "g") {
		if !fails(err) && len(dead.Body) != len(record.Body) {
			t.Errorf("a dead record of %d bytes", len(dead.Body))
		}
		_, err = groups.Replay(ctx, "g", dead)
		fails(err)
	}
	fails(take().AckSync(ctx))

	_, err = c.Respond(ctx, "echo", client.RespondOptions{}, func(_ context.Context, q *client.Call) (client.Record,
		error) {
		return client.Record{Body: q.Body}, nil
	})
	fails(err)
	reply, err := c.Request(ctx, "echo", record)
	if !fails(err) && len(reply.Body) != len(record.Body) {
		t.Errorf("a reply of %d bytes", len(reply.Body))
	}
}
