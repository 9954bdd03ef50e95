package integration

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestConsumeSlowHandler: a handler may take many times the acknowledgement time, and each record comes once.
func TestConsumeSlowHandler(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *testCluster) {
		c := s.dial(s.Leader())
		if _, err := c.Topics().Create(t.Context(), "orders", client.TopicSpec{}); err != nil {
			t.Fatal(err)
		}

		publishMany(t, c, 5)
		spec := client.GroupSpec{Topics: []string{"orders"}, AckWait: time.Second, MaxDeliver: 2}
		if _, err := c.Groups().Create(t.Context(), "billing", spec, client.Earliest()); err != nil {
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
			handled++
			if handled == 5 {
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

// TestConsumeHandlerError: the error goes to OnError, which can end Consume, and the record is delivered again.
func TestConsumeHandlerError(t *testing.T) {
	_, c := groupFixture(t, 1, client.GroupSpec{Backoff: atOnce})
	failure := errors.New("database is down")
	enough := errors.New("enough")
	calls := uint64(0)
	fail := func(context.Context, *client.Delivery) error { return failure }

	o := client.ConsumeOptions{OnError: func(d *client.Delivery, err error) error {
		calls++
		if err != failure || d.Attempt != calls {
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
}

// TestConsumeGoesOnAfterErrors: the errors are logged, and the dead letter has the last one.
func TestConsumeGoesOnAfterErrors(t *testing.T) {
	node, admin := groupFixture(t, 2, client.GroupSpec{Backoff: atOnce, MaxDeliver: 2, MaxInFlight: 1,
		DeadLetter: "orders.dead"})
	var log bytes.Buffer
	o := nodeOptions(node, "member")
	o.Logger = slog.New(slog.NewTextHandler(&log, nil))
	member := dialNode(t, o)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	err := member.Consume(ctx, "billing", client.ConsumeOptions{}, func(_ context.Context, d *client.Delivery) error {
		if d.Offset == 0 {
			return fmt.Errorf("failure %d \xff%s", d.Attempt, strings.Repeat("é", 1000))
		}
		cancel()
		return nil
	})
	if !errors.Is(err, context.Canceled) {
		t.Fatalf("Consume ends with %.100v", err)
	}

	if dead := deadOf(t, admin); len(dead) != 1 || !strings.HasPrefix(dead[0].Reason, "delivered too often: failure 2 ") {
		t.Errorf("dead records: %+v", dead)
	}

	member.Close(t.Context())
	if !strings.Contains(log.String(), "failure 1") {
		t.Errorf("the log lacks the error: %s", &log)
	}
}

// TestCleanStopIsNoFailedDelivery stops a member while its handler has the only delivery that a record may get.
func TestCleanStopIsNoFailedDelivery(t *testing.T) {
	suite.Need(t, suite.Check)
	type member struct {
		*client.Client
		stop func()
	}

	wait := func(ctx context.Context, d time.Duration) error {
		tick.Pause(ctx, d)
		return ctx.Err()
	}

	withCluster(t, func(t *testing.T, s *testCluster) {
		c := s.dial(s.Leader())
		if _, err := c.Topics().Create(t.Context(), "orders", client.TopicSpec{}); err != nil {
			t.Fatal(err)
		}

		spec := client.GroupSpec{Topics: []string{"orders"}, MaxDeliver: 1}
		if _, err := c.Groups().Create(t.Context(), "billing", spec, client.Earliest()); err != nil {
			t.Fatal(err)
		}

		for _, test := range []struct {
			name    string
			handler func(context.Context, member) error
			acked   bool
		}{
			{"finishes in time", func(ctx context.Context, m member) error { m.stop(); return wait(ctx, time.Second) }, true},
			{"is too slow", func(ctx context.Context, m member) error { m.stop(); return wait(ctx, time.Hour) }, false},
			{"fails", func(_ context.Context, m member) error { m.stop(); return errors.New("pool is closed") }, false},
			{"ignores its context", func(_ context.Context, m member) error {
				m.stop()
				time.Sleep(10 * time.Second)
				return nil // too late: the member has left, because the process may be killed now
			}, false},
			{"loses its client", func(ctx context.Context, m member) error { return m.Close(ctx) }, false},
		} {
			if _, err := c.Publish(t.Context(), "orders", client.Record{}); err != nil {
				t.Fatal(err)
			}

			ctx, stop := context.WithCancel(t.Context())
			m := member{s.dial(s.follower()), stop}
			err := m.Consume(ctx, "billing", client.ConsumeOptions{}, func(ctx context.Context, _ *client.Delivery) error {
				return test.handler(ctx, m)
			})
			if !errors.Is(err, ctx.Err()) {
				t.Errorf("a handler that %s: Consume ends with %v", test.name, err)
			}

			stop()
			k := openConsumer(t, c, 1)
			again, err := k.Fetch(t.Context(), 1, 5*time.Second)
			if err != nil || (len(again) == 0) != test.acked || len(deadOf(t, c)) > 0 {
				t.Fatalf("a handler that %s: %d records return, %d are dead, %v", test.name, len(again), len(deadOf(t, c)), err)
			}

			for _, d := range again {
				d.Ack()
				if d.Attempt != 1 {
					t.Errorf("a handler that %s: the next delivery has number %d", test.name, d.Attempt)
				}
			}
			k.Close()
		}
	})
}
