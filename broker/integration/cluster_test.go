package integration

import (
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestClusterStatus: each node shows all of them; a bad id is refused before the leader hears of it; a change through a
// follower takes place.
func TestClusterStatus(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		for id, n := range s.Nodes {
			time.Sleep(3 * time.Second) // all hear of the leader
			c := n.Dial(t, "admin")
			got, ok := c.Request(&protocol.ClusterStatus{}).(*protocol.Cluster)
			if !ok || got.Node != id || got.Leader == "" || len(got.Members) != 3 || got.Members[0].Error != "" ||
				got.Members[2].Applied == 0 {
				t.Errorf("%s: %+v", id, got)
			}

			for _, bad := range []string{"", "a/b", "ü", "n 4"} {
				if m := c.Request(&protocol.MemberJoin{Node: bad, Address: "h:1"}); brokertest.Code(
					m) != protocol.CodeInvalid {
					t.Errorf("join %q: %+v", bad, m)
				}
			}

			if m := c.Request(&protocol.MemberRemove{Node: "n9"}); brokertest.Code(m) != protocol.CodeNotFound {
				t.Errorf("remove n9: %+v", m)
			}
			if m := c.Request(&protocol.LeaderTransfer{Node: id}); m.Kind() != protocol.KindOK {
				t.Errorf("transfer to %s: %+v", id, m)
			}

			time.Sleep(time.Second) // the answer says that the old one leads no more; the new one has yet to be elected
			if _, self := n.Replica.Leader(); !self {
				t.Errorf("%s does not lead", id)
			}
			c.Close()
		}
	})
}

// TestClusterStatusNoQuorum: a client that offers no_quorum may ask a node without a leader for the members, and
// nothing else.
func TestClusterStatusNoQuorum(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		time.Sleep(3 * time.Second)
		leader := s.Leader()
		var left *brokertest.Node
		for _, n := range s.Nodes {
			if n != leader {
				left = n
			}
		}

		dialStatusOnly := func() *brokertest.Raw {
			c := left.Connect(t, left.PKI.Client("admin"))
			c.Send(&protocol.Hello{Versions: []uint64{protocol.Version}, Features: []string{"no_quorum", "other"}})
			w, ok := c.Receive().(*protocol.Welcome)
			if !ok || len(w.Features) != 1 || w.Features[0] != "no_quorum" {
				t.Fatalf("%+v", w)
			}
			return c
		}

		before := dialStatusOnly()
		if m := before.Request(&protocol.TopicList{}); m.Kind() != protocol.KindTopics {
			t.Errorf("with a leader: %+v", m)
		}

		for id, n := range s.Nodes {
			if n != left {
				s.Kill(id)
			}
		}

		time.Sleep(15 * time.Second)
		for _, c := range []*brokertest.Raw{before, dialStatusOnly()} {
			if got, ok := c.Request(&protocol.ClusterStatus{}).(*protocol.Cluster); !ok || got.Leader != "" ||
				len(got.Members) != 3 {
				t.Errorf("%+v", got)
			}

			for _, m := range []protocol.Message{&protocol.TopicList{}, &protocol.PolicyGet{},
				&protocol.Publish{Batches: []protocol.PublishBatch{{Topic: "orders",
					Count: 1}}}, &protocol.MemberRemove{Node: "n1"}} {
				if answer := c.Request(m); brokertest.Code(answer) != protocol.CodeNoQuorum {
					t.Errorf("%v: %+v", m.Kind(), answer)
				}
			}
			c.Close()
		}
	})
}
