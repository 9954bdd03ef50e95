package integration

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestLargeRecordsDoNotStarveSmallOnes: while others publish records of nearly 1 MiB and never rest, one that publishes
// 1 KiB at a time gets every answer, and so do they.
//
// Catalogue: O-08.
func TestLargeRecordsDoNotStarveSmallOnes(t *testing.T) {
	suite.Need(t, suite.Full, "O-08")
	const small = 10
	n := brokertest.Start(t, brokertest.Options{})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	var flood, first sync.WaitGroup
	for i := range 3 {
		o := nodeOptions(n, fmt.Sprint("large", i))
		o.WindowBytes = 2 << 20 // the small one waits behind what they have in flight
		c := dialNode(t, o)
		first.Add(1)
		flood.Go(func() {
			_, err := c.Publish(ctx, "orders", client.Record{Body: make([]byte, 1000<<10)})
			first.Done()
			if err != nil {
				t.Error(err)
			}
			for ctx.Err() == nil {
				c.PublishAsync(ctx, "orders", client.Record{Body: make([]byte, 1000<<10)})
			}
		})
	}

	first.Wait()
	c := dialNode(t, nodeOptions(n, "small"))
	for i := range small {
		if _, err := c.Publish(t.Context(), "orders", client.Record{Body: make([]byte, 1<<10)}); err != nil {
			t.Fatalf("record %d: %v", i, err)
		}
	}

	cancel()
	flood.Wait()
}

// TestHotKeyDoesNotStarveOthers: a subscriber of a topic in which one key has nearly all records gets those of the
// others between them, not behind them.
//
// Catalogue: O-08.
func TestHotKeyDoesNotStarveOthers(t *testing.T) {
	suite.Need(t, suite.Full, "O-08")
	const hot, cold = 20_000, 30
	n := brokertest.Start(t, brokertest.Options{})
	c := dialNode(t, nodeOptions(n, "orders"))
	if _, err := c.Topics().Create(t.Context(), "orders", client.TopicSpec{Partitions: 8}); err != nil {
		t.Fatal(err)
	}

	for range hot {
		c.PublishAsync(t.Context(), "orders", client.Record{Key: []byte("hot"), Body: make([]byte, 1<<10)})
	}

	hotAck, err := c.Publish(t.Context(), "orders", client.Record{Key: []byte("hot")})
	if err != nil {
		t.Fatal(err)
	}

	for i := range cold {
		partition := (hotAck.Partition + 1 + uint32(i)%7) % 8
		if _, err := c.Publish(t.Context(), "orders", client.Record{Key: []byte("cold")},
			client.ToPartition(partition)); err != nil {
			t.Fatal(err)
		}
	}

	sub := subscribe(t, dialNode(t, nodeOptions(n, "billing")),
		client.SubscribeOptions{From: client.Earliest(), StopAtEnd: true})
	before, others := 0, 0
	for m, err := range sub.Messages(t.Context()) {
		switch {
		case err != nil:
			t.Fatal(err)
		case string(m.Key) == "cold":
			others++
		case others < cold:
			before++
		}
	}

	if others != cold || before > hot/10 {
		t.Errorf("%d of %d others came, the last behind %d of %d records of the hot key", others, cold, before, hot)
	}
}
