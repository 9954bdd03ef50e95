package integration

import (
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// lease receives until records of a group come, and returns the first run.
func lease(t *testing.T, r *brokertest.Raw) *protocol.Run {
	t.Helper()
	return &leaseRuns(t, r)[0]
}

func leaseRuns(t *testing.T, r *brokertest.Raw) []protocol.Run {
	t.Helper()
	for {
		switch m := r.Receive().(type) {
		case *protocol.Leased:
			return m.Runs
		case *protocol.Event:
			if m.Type != protocol.EventLeader {
				t.Fatalf("%+v", m)
			}
		case *protocol.OK:
		default:
			t.Fatalf("%#v", m)
		}
	}
}

// TestLostRightStopsAcksOnALaggingNode: a member's settlements do not count after it lost its right or its certificate,
// even if only the leader knows that and the member's node does not.
//
// Catalogue: A-06.
func TestLostRightStopsAcksOnALaggingNode(t *testing.T) {
	suite.Need(t, suite.Check)
	for name, take := range map[string]func(cert string) protocol.Message{
		"right": func(string) protocol.Message {
			return &protocol.PolicyApply{Expect: 2, Document: []byte(brokertest.PolicyFor("user", "publish", `">"`))}
		},
		"certificate": func(cert string) protocol.Message {
			return &protocol.Revoke{Entry: protocol.Revocation{Identity: cert}}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
				time.Sleep(3 * time.Second) // the leader notes which commands each node knows
				ids := leaderFirst(s)
				admin := s.Nodes[ids[0]].Dial(t, "admin")
				for _, m := range []protocol.Message{brokertest.PublishOf("orders", 0, "first"),
					&protocol.GroupCreate{Name: "billing", Spec: protocol.GroupSpec{Topics: []string{"orders"}},
						Start: protocol.StartEarliest},
					&protocol.PolicyApply{Expect: 1,
						Document: []byte(brokertest.PolicyFor("user", "consume", `">"], groups: [">"`))}} {
					if m := admin.Request(m); m.Kind() == protocol.KindError {
						t.Fatalf("%#v", m)
					}
				}

				cert := s.PKI.Client("user")
				user := s.Nodes[ids[2]].Connect(t, cert)
				user.Hello()
				user.Send(&protocol.Consume{Sub: 1, Group: "billing", Member: [16]byte{1}, Window: 10,
					After: protocol.AfterLinearizable})
				got := lease(t, user)
				for _, id := range ids { // inbound only; what the node sends still arrives
					s.Peers.Hold(id, ids[2])
				}

				if m := admin.Request(take(cert.ID)); m.Kind() == protocol.KindError {
					t.Fatalf("%#v", m)
				}

				user.Send(&protocol.Settle{Sub: 1,
					Items: []protocol.Settlement{{Op: protocol.SettleAck, ID: got.ID, Offset: got.Offset,
						Count: 1, Attempt: got.Attempt}}})
				time.Sleep(2 * time.Second)
				for _, id := range ids {
					s.Peers.Release(id, ids[2])
				}

				time.Sleep(healTime)
				m, ok := admin.Request(&protocol.GroupGet{Name: "billing"}).(*protocol.ConsumerGroup)
				if !ok || m.Info.Positions[0].AckFloor != 0 {
					t.Errorf("it counts: %#v", m)
				}
			})
		})
	}
}

// TestGroupLeasesEnd: the leader forgets the leases of a group that is removed, and its members are told, on whichever
// node.
func TestGroupLeasesEnd(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		time.Sleep(3 * time.Second)
		ids := leaderFirst(s)
		admin := s.Nodes[ids[0]].Dial(t, "admin")
		for _, m := range []protocol.Message{brokertest.PublishOf("orders", 0, "first"),
			&protocol.GroupCreate{Name: "billing", Spec: protocol.GroupSpec{Topics: []string{"orders"}},
				Start: protocol.StartEarliest}} {
			if m := admin.Request(m); m.Kind() == protocol.KindError {
				t.Fatalf("%#v", m)
			}
		}

		var members []*brokertest.Raw
		for i, id := range ids {
			r := s.Nodes[id].Dial(t, "user")
			if m := r.Request(&protocol.Consume{Sub: 1, Group: "billing", Member: [16]byte{byte(i + 1)},
				Window: 10}); m.Kind() != protocol.KindOK {
				t.Fatalf("%#v", m)
			}
			members = append(members, r)
		}

		time.Sleep(time.Second)
		if n := sessionNode(s.Nodes[ids[0]].Broker).Groups.Count(); n != 1 {
			t.Errorf("leases of %d groups, want 1", n)
		}
		if m := admin.Request(&protocol.GroupDelete{Name: "billing"}); m.Kind() != protocol.KindOK {
			t.Fatalf("%#v", m)
		}

		for i, r := range members {
			for {
				m := r.Receive()
				if e, ok := m.(*protocol.Event); ok && e.Type == protocol.EventSubClosed {
					if e.Code != protocol.CodeNotFound {
						t.Errorf("%s: %+v", ids[i], e)
					}
					break
				}
			}
		}

		if n := sessionNode(s.Nodes[ids[0]].Broker).Groups.Count(); n != 0 {
			t.Errorf("leases of %d groups, want none", n)
		}
	})
}
