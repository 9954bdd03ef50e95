package client_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
)

// TestIdleTopics: the producer forgets a topic that it does not use. A later record there is no duplicate.
func TestIdleTopics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		w.broker.autoCreate = true
		c := w.dial()
		check(t, errOf(c.Publish(t.Context(), "idle", client.Record{})))
		for range 4 {
			check(t, errOf(c.Publish(t.Context(), "busy", client.Record{})))
			time.Sleep(160 * time.Second)
		}

		if known, active := c.ProducerTopics(); known != 1 || active != 0 {
			t.Errorf("%d topics are known and %d active, want 1 and 0", known, active)
		}
		if ack, err := c.Publish(t.Context(), "idle", client.Record{}); err != nil || ack.Offset != 1 || ack.Duplicate {
			t.Errorf("%+v, %v", ack, err)
		}
	})
}
