package integration

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
)

// withFarCompactedTopic runs a test with a distant broker, so that the time tells the number of round trips.
func withFarCompactedTopic(t *testing.T, test func(t *testing.T, c *client.Client)) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startFarCluster(t, brokertest.Options{Nodes: 1})
		c, err := client.Dial(t.Context(), cluster.far)
		check(t, err)
		defer c.Close(t.Context())

		spec := client.TopicSpec{MaxMessageBytes: 1000, Compact: true, MaxEventAhead: time.Hour}
		check(t, errOf(c.Topics().Create(t.Context(), "state", spec)))
		test(t, c)
	})
}

func TestManyRefusedRecordsFailAtOnce(t *testing.T) {
	withFarCompactedTopic(t, func(t *testing.T, c *client.Client) {
		began := time.Now()
		futures := make([]*client.Future, 5000)
		for i := range futures {
			futures[i] = c.PublishAsync(t.Context(), "state", client.Record{Key: body(i), TTL: time.Hour})
		}

		check(t, errOf(c.Publish(t.Context(), "state", client.Record{Key: body(0)})))
		for i, future := range futures {
			_, err := future.Wait(t.Context())
			if _, unknown := errors.AsType[*client.UnknownOutcomeError](err); unknown || !errors.Is(err, client.ErrInvalid) {
				t.Fatalf("record %d: got %v, want it rejected as invalid", i, err)
			}
		}

		if trips := time.Since(began) / farTrip; trips > 6 {
			t.Errorf("it took %d round trips, want at most 6", int(trips))
		}
	})
}

func TestEachRefusedRecordGetsItsOwnReason(t *testing.T) {
	withFarCompactedTopic(t, func(t *testing.T, c *client.Client) {
		key := body(0)
		cases := []struct {
			record client.Record
			reason string // empty if the record is stored
		}{
			{client.Record{Key: key}, ""},
			{client.Record{Key: key, Body: make([]byte, 1001)}, "max_message_bytes"},
			{client.Record{}, "needs a key"},
			{client.Record{Key: key, Body: key}, ""},
			{client.Record{Key: key, TTL: time.Hour}, "time to live"},
			{client.Record{Key: key, EventTime: time.Now().Add(2 * time.Hour)}, "max_event_ahead"},
		}

		// In the first round the topic is new, so its batches are merged. In the second, several are in flight.
		var next int64
		for range 2 {
			began := time.Now()
			futures := make([]*client.Future, 3000)
			for i := range futures {
				futures[i] = c.PublishAsync(t.Context(), "state", cases[i%len(cases)].record)
				if i%100 == 0 {
					synctest.Wait() // The client sends what it has, so the number of batches does not depend on the scheduler.
				}
			}

			for i, future := range futures {
				ack, err := future.Wait(t.Context())
				reason := cases[i%len(cases)].reason
				switch {
				case reason != "" && (err == nil || !strings.Contains(err.Error(), reason)):
					t.Fatalf("record %d: got %v, want an error with %q", i, err, reason)
				case reason == "" && (err != nil || ack.Offset != next):
					t.Fatalf("record %d: got offset %d and %v, want offset %d", i, ack.Offset, err, next)
				case reason == "":
					next++
				}
			}

			if trips := time.Since(began) / farTrip; trips > 6 {
				t.Errorf("it took %d round trips, want at most 6", int(trips))
			}
		}
	})
}
