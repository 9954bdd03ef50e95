package integration

import (
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
)

// TestGroupMembers: every node says who holds records of a group, wherever members are connected, and how far it is
// behind; a node that cannot ask the leader says that it does not know.
func TestGroupMembers(t *testing.T) {
	withCluster(t, func(t *testing.T, s *testCluster) {
		c := s.dial(s.Leader())
		if _, err := c.Topics().Create(t.Context(), "orders", client.TopicSpec{}); err != nil {
			t.Fatal(err)
		}

		publishMany(t, c, 20)
		published := time.Now()
		if _, err := c.Groups().Create(t.Context(), "billing", client.GroupSpec{Topics: []string{"orders"}},
			client.Earliest()); err != nil {
			t.Fatal(err)
		}

		far := s.follower()
		other := s.dial(far)
		for member, holds := range map[*client.Client]int{c: 3, other: 5} {
			k := openConsumer(t, member, holds)
			for range holds {
				next(t, k)
			}
		}

		time.Sleep(10 * time.Second)
		for _, id := range s.IDs {
			info, err := s.dial(s.Nodes[id]).Groups().Get(t.Context(), "billing")
			if err != nil {
				t.Fatal(err)
			}

			p := info.Positions[0]
			if !info.Members.Known || info.Members.InFlight != 8 || info.Members.Count != 2 || len(info.Members.List) != 2 ||
				info.Members.List[0].Held != 5 || info.Members.List[1].Held != 3 {
				t.Errorf("%s: %+v", id, info)
			}
			if age := published.Sub(p.Oldest); p.Pending != 20 || age < 0 || age > time.Second {
				t.Errorf("%s: %d records, the oldest is from %v", id, p.Pending, p.Oldest)
			}
		}

		for _, id := range s.IDs {
			if s.Nodes[id] != far {
				s.Kill(id)
			}
		}

		time.Sleep(3 * time.Second) // until it knows that it is alone
		if info, err := other.Groups().Local().Get(t.Context(), "billing"); err != nil || info.Members.Known ||
			info.Positions[0].Pending != 20 {
			t.Errorf("without a leader: %+v, %v", info, err)
		}
	})
}
