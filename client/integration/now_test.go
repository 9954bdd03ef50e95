package integration

import (
	"errors"
	"io"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestReadsUpToNow: with default options, a record acknowledged to one client is visible to another at once on every
// node: in the end of a subscription, of a partition, and of a group's backlog.
func TestReadsUpToNow(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *testCluster) {
		writer := s.createClusterGroup(1, client.GroupSpec{})
		readers := map[string]*client.Client{}
		for id, n := range s.Nodes {
			readers[id] = s.dial(n, func(o *client.Options) { o.StayOnServer = true })
		}

		for stored := int64(2); stored <= 10; stored++ {
			if _, err := writer.Publish(t.Context(), "orders", client.Record{}); err != nil {
				t.Fatal(err)
			}
			for id, c := range readers {
				if n := readToEnd(t, c); n != stored {
					t.Errorf("%s: a subscription ends behind %d records of %d", id, n, stored)
				}
				if info, err := c.Topics().Get(t.Context(), "orders"); err != nil || info.Offsets[0].Next != stored {
					t.Errorf("%s: the topic is %+v, %v; it has %d records", id, info, err, stored)
				}
				if info, err := c.Groups().Get(t.Context(), "billing"); err != nil || info.Positions[0].End != stored {
					t.Errorf("%s: the group is %+v, %v; its topic has %d records", id, info, err, stored)
				}
			}
		}
	})
}

// readToEnd counts the records that are there now.
func readToEnd(t *testing.T, c *client.Client) (n int64) {
	t.Helper()
	sub := subscribe(t, c, client.SubscribeOptions{Topics: []string{"orders"}, From: client.Earliest(),
		StopAtEnd: true})
	for {
		_, err := sub.Next(t.Context())
		if errors.Is(err, io.EOF) {
			return n
		}
		if err != nil {
			t.Fatal(err)
		}
		n++
	}
}
