package integration

import (
	"context"
	"sync"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestDeadLetterFailover (G-01): deliveries are counted over a failover, and each dead record has one dead letter: it
// is settled in the entry that has the dead letter, so the leader cannot die between the two.
func TestDeadLetterFailover(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *testCluster) {
		const records, most = 30, 3
		s.createClusterGroup(records, client.GroupSpec{Backoff: atOnce, DeadLetter: "orders.dead", MaxDeliver: most})
		c := s.dial(s.follower())
		k := openConsumer(t, c, 4)
		count := map[int64]uint64{}
		dead := 0
		left := records

		for took := 1; left > 0; took++ {
			d := next(t, k)
			if took == 20 { // while it holds records, and has just given some back
				s.killLeader()
			}

			count[d.Offset]++
			if count[d.Offset] != d.Attempt {
				t.Fatalf("record %d came %d times, with number %d", d.Offset, count[d.Offset], d.Attempt)
			}

			switch {
			case d.Offset%3 != 0:
				d.Ack()
				left--
			case d.Attempt == most:
				d.Nack()
				dead++
				left--
			default:
				d.Nack()
			}
		}

		if err := k.Close(); err != nil {
			t.Fatal(err)
		}

		letters := map[int64]int{}
		for _, r := range deadOf(t, c) {
			letters[r.Offset]++
			if r.Attempts != most || r.DeadLetterTopic == "" || r.Offset%3 != 0 {
				t.Errorf("%+v", r)
			}
		}

		info, err := c.Groups().Get(t.Context(), "billing")
		if err != nil || len(letters) != records/3 || dead != records/3 || info.Positions[0].AckFloor != records ||
			info.Positions[0].Parked != 0 {
			t.Errorf("%d dead records, letters of %v; %+v, %v", dead, letters, info, err)
		}

		for at, n := range letters {
			if n != 1 {
				t.Errorf("record %d has %d letters", at, n)
			}
		}
	})
}

// TestHundredNacks: three members give one record back a hundred times, each time at once; every one of them counts
// once.
func TestHundredNacks(t *testing.T) {
	suite.Need(t, suite.Check)
	const nacks = 100
	node, c := groupFixture(t, 1, client.GroupSpec{Backoff: atOnce})
	deliveries := make(chan *client.Delivery)
	for _, who := range []string{"a", "b", "c"} {
		k := openConsumer(t, dialNode(t, nodeOptions(node, who)), 1)
		go func() {
			for d := range k.Deliveries(context.Background()) { // until Close
				deliveries <- d
			}
		}()
	}

	for attempt := range uint64(nacks) {
		d := <-deliveries
		if d.Attempt != attempt+1 {
			t.Fatalf("delivery %d has number %d", attempt+1, d.Attempt)
		}
		var group sync.WaitGroup
		for range 3 {
			group.Go(d.Nack)
		}
		group.Wait()
	}

	if err := (<-deliveries).AckSync(t.Context()); err != nil {
		t.Fatal(err)
	}
	if info, err := c.Groups().Get(t.Context(), "billing"); err != nil ||
		info.Positions[0] != (client.GroupPosition{Topic: "orders", AckFloor: 1, End: 1, Retries: nacks}) {
		t.Errorf("%+v, %v", info, err)
	}
}
