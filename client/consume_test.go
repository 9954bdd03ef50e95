package client_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
)

// TestConsumeSlowHandler: a handler may take many times the acknowledgement time, and each record comes once.
func TestConsumeSlowHandler(t *testing.T) {
	withCluster(t, func(t *testing.T, s *testCluster) {
		c := s.dial(s.Leader())
		if _, err := c.Topics().Create(t.Context(), "orders", client.TopicSpec{}); err != nil {
			t.Fatal(err)
		}
		publishMany(t, c, 5)
		spec := client.GroupSpec{Topics: []string{"orders"}, AckWait: time.Second, MaxDeliver: 2}
		if _, _, err := c.Groups().Create(t.Context(), "billing", spec, client.Earliest()); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		handled := int64(0)
		member := s.dial(s.follower())
		err := member.Consume(ctx, "billing", client.ConsumeOptions{}, func(_ context.Context, d *client.Delivery) error {
			if d.Offset != handled || d.Attempt != 1 {
				t.Errorf("record %d, delivery %d, want %d, 1", d.Offset, d.Attempt, handled)
			}
			time.Sleep(10 * time.Second)
			if handled++; handled == 5 {
				cancel()
			}
			return nil
		})
		if !errors.Is(err, context.Canceled) || handled != 5 {
			t.Errorf("%d records, %v", handled, err)
		}
		info, err := c.Groups().Get(t.Context(), "billing")
		if err != nil || info.Positions[0].AckFloor != 5 || info.Positions[0].Retries != 0 {
			t.Errorf("%+v, %v", info.Positions, err)
		}
	})
}

// TestConsumeCancelled: Consume returns when its context ends, whatever is queued. What the handler never got was not
// delivered.
func TestConsumeCancelled(t *testing.T) {
	_, c := groupFixture(t, 20, client.GroupSpec{})
	ctx, cancel := context.WithCancel(t.Context())
	handled := 0
	if err := c.Consume(ctx, "billing", client.ConsumeOptions{}, func(context.Context, *client.Delivery) error {
		handled++
		cancel()
		return nil
	}); !errors.Is(err, context.Canceled) || handled != 1 {
		t.Errorf("%d records after the end, %v", handled, err)
	}
	k := openConsumer(t, c, 20)
	for i := range int64(19) {
		if d := next(t, k); d.Offset != i+1 || d.Attempt != 1 {
			t.Fatalf("record %d, delivery %d, want %d, 1", d.Offset, d.Attempt, i+1)
		}
	}
}

// TestConsumeHandlerError: the error goes to the caller or to OnError, and the record is delivered again.
func TestConsumeHandlerError(t *testing.T) {
	_, c := groupFixture(t, 1, client.GroupSpec{Backoff: atOnce})
	failure, enough, calls := errors.New("database is down"), errors.New("enough"), uint64(0)
	fail := func(context.Context, *client.Delivery) error { return failure }
	o := client.ConsumeOptions{OnError: func(d *client.Delivery, err error) error {
		if calls++; err != failure || d.Attempt != calls {
			t.Errorf("call %d: delivery %d, %v", calls, d.Attempt, err)
		}
		if calls == 3 {
			return enough
		}
		return nil
	}}
	if err := c.Consume(t.Context(), "billing", o, fail); !errors.Is(err, enough) {
		t.Errorf("with OnError: %v", err)
	}
	if err := c.Consume(t.Context(), "billing", client.ConsumeOptions{}, fail); !errors.Is(err, failure) {
		t.Errorf("without OnError: %v", err)
	}
}
