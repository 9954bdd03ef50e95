package integration

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestLifetimes: a publisher's time to live bounds the first delivery alone. Records that failed in time are delivered
// again after it, their dead letters stay, and so do dead records that are replayed.
func TestLifetimes(t *testing.T) {
	suite.Need(t, suite.Check)
	for name, keyOrder := range map[string]bool{"any order": false, "by key": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { lifetimes(t, keyOrder) })
		})
	}
}

func lifetimes(t *testing.T, keyOrder bool) {
	const ttl = time.Minute
	_, c := memoryNode(t)
	publishEach(t, c, ttl, 0, 1, 2)
	spec := client.GroupSpec{Topics: []string{"orders"}, DeadLetter: "orders.dead"}
	if keyOrder {
		spec.Order = client.OrderKey
	}
	if _, err := c.Groups().Create(t.Context(), "billing", spec, client.Earliest()); err != nil {
		t.Fatal(err)
	}

	k := openConsumer(t, c, 3)
	for i := range 3 {
		d := nextSoon(t, k)
		if d.Offset != int64(i) {
			t.Fatalf("got record %d, want %d", d.Offset, i)
		}
		if i == 0 {
			d.NackWith(client.NackOptions{Delay: new(2 * ttl)})
		} else if err := d.Term(t.Context(), "cannot be read"); err != nil {
			t.Fatal(err)
		}
	}

	time.Sleep(2 * ttl)
	if d := nextSoon(t, k); d.Offset != 0 || d.Attempt != 2 {
		t.Errorf("after a failure: record %d, delivery %d", d.Offset, d.Attempt)
	} else if err := d.AckSync(t.Context()); err != nil {
		t.Error(err)
	}

	letters := subscribe(t, c, client.SubscribeOptions{Topics: []string{"orders.dead"}, From: client.Earliest(),
		StopAtEnd: true})
	wantBodies(t, readAll(t, letters), 1, 3)
	if _, err := c.Groups().Replay(t.Context(), "billing", deadOf(t, c)...); err != nil {
		t.Fatal(err)
	}

	for range 2 {
		if d := nextSoon(t, k); d.Offset == 0 || d.Attempt != 1 {
			t.Errorf("replayed: record %d, delivery %d", d.Offset, d.Attempt)
		} else if err := d.AckSync(t.Context()); err != nil {
			t.Error(err)
		}
	}
}

// nextSoon is next with a timeout, so that a test in a bubble cannot hang.
func nextSoon(t *testing.T, k *client.Consumer) *client.Delivery {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	d, err := k.Next(ctx)
	if err != nil {
		t.Fatal(err)
	}
	return d
}
