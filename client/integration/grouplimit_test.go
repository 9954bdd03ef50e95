package integration

import (
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
)

// TestGroupBackoffLimit: a group may have the longest back-off there is. The broker adds a random tenth to each delay,
// and must stay within what the state machine takes.
func TestGroupBackoffLimit(t *testing.T) {
	const records = 40 // half of the random tenths are above the limit
	_, c := groupFixture(t, records, client.GroupSpec{Backoff: []time.Duration{365 * 24 * time.Hour}})
	k := openConsumer(t, c, records)
	for range records {
		next(t, k).Nack()
	}

	if err := k.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}

	g, err := c.Groups().Get(t.Context(), "billing")
	if err != nil {
		t.Fatal(err)
	}
	if p := g.Positions[0]; p.Retries != records || p.Pending != records {
		t.Errorf("%d deliveries failed and %d records are pending, want %d of both", p.Retries, p.Pending, records)
	}
}
