package integration

import (
	"slices"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// createClusterGroup makes a topic with records, and a group that consumes it.
func (c *testCluster) createClusterGroup(records int, spec client.GroupSpec) *client.Client {
	c.t.Helper()
	cl := c.dial(c.Leader())
	if _, err := cl.Topics().Create(c.t.Context(), "orders", client.TopicSpec{}); err != nil {
		c.t.Fatal(err)
	}
	publishMany(c.t, cl, records)
	spec.Topics = []string{"orders"}
	if _, err := cl.Groups().Create(c.t.Context(), "billing", spec, client.Earliest()); err != nil {
		c.t.Fatal(err)
	}
	return cl
}

// member is a member of the group on a node, whose client stays there.
func (c *testCluster) member(n *brokertest.Node, window int) *client.Consumer {
	c.t.Helper()
	return openConsumer(c.t, c.dial(n, func(o *client.Options) { o.StayOnServer = true }), window)
}

// TestGroupAnyNode (G-01): members on every node share a group. Then another node leads. What members hold stays
// theirs, and nobody else gets it; nothing is skipped.
func TestGroupAnyNode(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *testCluster) {
		const records, window = 60, 5
		s.createClusterGroup(records, client.GroupSpec{AckWait: time.Hour})
		var members []*client.Consumer
		held := map[*client.Consumer][]*client.Delivery{}
		for _, id := range s.IDs {
			members = append(members, s.member(s.Nodes[id], window))
		}

		seen := make([]int, records)
		take := func(k *client.Consumer) {
			d := next(t, k)
			seen[d.Offset]++
			if seen[d.Offset] != 1 || d.Attempt != 1 {
				t.Fatalf("record %d came %d times, with number %d", d.Offset, seen[d.Offset], d.Attempt)
			}
			held[k] = append(held[k], d)
		}

		for range window {
			for _, k := range members {
				take(k)
			}
		}

		old := s.Leader()
		old.Replica.TransferLeadership(t.Context())
		if s.Leader() == old { // its broker has not seen it yet
			t.Fatal("the same node leads")
		}

		for slices.Contains(seen, 0) {
			for _, k := range members {
				if err := held[k][0].AckSync(t.Context()); err != nil {
					t.Fatalf("record %d: %v", held[k][0].Offset, err)
				}
				held[k] = held[k][1:]
				if slices.Contains(seen, 0) {
					take(k)
				}
			}
		}
	})
}

// TestGroupRegisterWait: after an election nothing is handed out for 2 s. A member whose node cannot reach the new
// leader for a second keeps what it holds, though others have room.
func TestGroupRegisterWait(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *testCluster) {
		const records = 5
		s.createClusterGroup(records, client.GroupSpec{AckWait: time.Hour})
		old := s.Leader()
		slow := s.member(old, records)
		var held []*client.Delivery
		for range records {
			held = append(held, next(t, slow))
		}

		var others []*client.Consumer
		var away string
		for _, id := range s.IDs {
			if s.Nodes[id] == old {
				away = id
			} else {
				others = append(others, s.member(s.Nodes[id], records))
			}
		}

		old.Replica.TransferLeadership(t.Context())
		for _, id := range s.IDs {
			s.Peers.Hold(away, id)
		}

		time.Sleep(time.Second)
		for _, id := range s.IDs {
			s.Peers.Release(away, id)
		}

		for _, k := range others {
			if list, err := k.Fetch(t.Context(), records, 5*time.Second); len(list) > 0 || err != nil {
				t.Errorf("another member has record %d, %v", list[0].Offset, err)
			}
		}

		for _, d := range held {
			if err := d.AckSync(t.Context()); err != nil {
				t.Errorf("record %d: %v", d.Offset, err)
			}
		}
	})
}
