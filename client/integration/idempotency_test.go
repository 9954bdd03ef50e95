package integration

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestIdempotencyKeyOutlastsAnUnknownOutcome(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *testCluster) {
		leader := s.Leader()
		c := s.dial(leader)
		key := client.IdempotencyKey("order-1")
		check(t, errOf(c.Topics().Create(t.Context(), "orders", client.TopicSpec{})))
		check(t, errOf(c.Publish(t.Context(), "orders", client.Record{})))

		s.hold(leader.Addr, true)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()

		_, err := c.Publish(ctx, "orders", client.Record{}, key)
		s.hold(leader.Addr, false)
		if _, unknown := errors.AsType[*client.UnknownOutcomeError](err); !unknown {
			t.Fatalf("without an answer: got %v, want an unknown outcome", err)
		}

		s.killLeader()
		ack, err := c.Publish(t.Context(), "orders", client.Record{}, key)
		if err != nil || !ack.Duplicate || ack.Offset != 1 {
			t.Errorf("got %+v, %v; want a duplicate at offset 1", ack, err)
		}

		_, err = c.Publish(t.Context(), "orders", client.Record{Body: []byte("other")}, key)
		if !errors.Is(err, client.ErrConflict) || !strings.Contains(err.Error(), "idempotency key") {
			t.Errorf("another record: got %v, want a conflict of the key", err)
		}
	})
}

func TestIdempotencyKeyAmongOtherCalls(t *testing.T) {
	withWorkQueue(t, 0, client.GroupSpec{}, func(t *testing.T, q *workQueue) {
		ctx, c := t.Context(), q.admin
		key := client.IdempotencyKey("k")
		var record client.Record

		// These calls share a producer ID, and must not disturb each other's sequences.
		for range 3 {
			check(t, errOf(c.Schedule(ctx, "orders", record, client.Delay(time.Hour))))
			check(t, errOf(c.Schedule(ctx, "orders", record, client.Delay(time.Hour), key)))
			check(t, errOf(c.Publish(ctx, "orders", record, key)))
			check(t, errOf(c.PublishAtomic(ctx, to("orders", "x"))))
		}

		for name, err := range map[string]error{
			"empty":         errOf(c.Publish(ctx, "orders", record, client.IdempotencyKey(""))),
			"too long":      errOf(c.Publish(ctx, "orders", record, client.IdempotencyKey(strings.Repeat("k", 256)))),
			"ExpectOffset":  errOf(c.Publish(ctx, "orders", record, key, client.ExpectOffset(4))),
			"PublishAsync":  errOf(c.PublishAsync(ctx, "orders", record, key).Wait(ctx)),
			"PublishAtomic": errOf(c.PublishAtomic(ctx, to("orders", "x", key))),
		} {
			if err == nil || !strings.Contains(err.Error(), "nothing was sent") {
				t.Errorf("%s: got %v, want a refusal", name, err)
			}
		}

		scheduled, stored := len(waiting(t, c, false)), len(bodiesOf(t, c, "orders"))
		if scheduled != 4 || stored != 4 {
			t.Errorf("%d records are scheduled and %d stored, want 4 and 4", scheduled, stored)
		}
	})
}

func TestIdempotencyKeyIsRememberedForTenMinutes(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		_, c := memoryNode(t)
		key := client.IdempotencyKey("order-1")
		check(t, errOf(c.Publish(t.Context(), "orders", client.Record{}, key)))

		time.Sleep(10*time.Minute - time.Second)
		ack, err := c.Publish(t.Context(), "orders", client.Record{}, key)
		if err != nil || !ack.Duplicate || ack.Offset != 0 {
			t.Errorf("a second before the end: got %+v, %v; want a duplicate at offset 0", ack, err)
		}

		time.Sleep(2 * time.Second)
		ack, err = c.Publish(t.Context(), "orders", client.Record{}, key)
		if err != nil || ack.Duplicate || ack.Offset != 1 {
			t.Errorf("a second after the end: got %+v, %v; want a new record at offset 1", ack, err)
		}
	})
}

// A duplicate would tell the publisher that its record is stored, although it was deleted with the topic.
func TestIdempotencyKeyConflictsInARecreatedTopic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, c := memoryNode(t)
		key := client.IdempotencyKey("order-1")
		check(t, errOf(c.Publish(t.Context(), "orders", client.Record{}, key)))
		check(t, c.Topics().Delete(t.Context(), "orders"))
		check(t, errOf(c.Topics().Create(t.Context(), "orders", client.TopicSpec{})))

		ack, err := c.Publish(t.Context(), "orders", client.Record{}, key)
		if !errors.Is(err, client.ErrConflict) {
			t.Errorf("got %+v, %v; want a conflict", ack, err)
		}
		if bodies := bodiesOf(t, c, "orders"); len(bodies) != 0 {
			t.Errorf("the new topic has %d records, want none", len(bodies))
		}
	})
}
