package integration

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/internal/failpoint"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// dialStatusOnly connects a client that may ask for the cluster status even without a quorum.
func dialStatusOnly(t *testing.T, n *brokertest.Node, name string) *brokertest.Raw {
	t.Helper()
	c := n.Connect(t, n.PKI.Client(name))
	c.Send(&protocol.Hello{Versions: []uint64{protocol.Version}, Features: []string{"no_quorum"}})
	if m := c.Receive(); m.Kind() != protocol.KindWelcome {
		t.Fatalf("%#v", m)
	}
	return c
}

// revoke revokes an identity.
func revoke(t *testing.T, admin *brokertest.Raw, id string) {
	t.Helper()
	entry := protocol.Revocation{Identity: id}
	if m := admin.Request(&protocol.Revoke{Entry: entry}); m.Kind() != protocol.KindRevoked {
		t.Fatalf("%#v", m)
	}
}

// TestStaleAuthorityAfterPartition: a node that comes back from a partition hears of a leader seconds before it
// gets the entries that it missed. It serves nobody in between. While it is cut off, a connection that offered
// no_quorum gets the status and no record, also when it had subscribed before.
func TestStaleAuthorityAfterPartition(t *testing.T) {
	suite.Need(t, suite.Full)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		ids := leaderFirst(s)
		cut := s.Nodes[ids[2]]
		admin := s.Nodes[ids[0]].Dial(t, "admin")
		for i := range uint64(10) {
			if m := admin.Publish("busy", i, "before"); m.Kind() != protocol.KindPublished {
				t.Fatalf("%#v", m)
			}
		}

		time.Sleep(time.Second)
		victim := dialStatusOnly(t, cut, "victim")
		subscribe := &protocol.Subscribe{Sub: 1, Patterns: []string{"busy"}, Start: protocol.StartEarliest}
		if m := victim.Request(subscribe); m.Kind() != protocol.KindSubscribed {
			t.Fatalf("%#v", m)
		}

		others := func(set func(from, to string)) {
			for _, id := range ids[:2] {
				set(id, ids[2])
				set(ids[2], id)
			}
		}

		others(s.Peers.Hold)
		revoke(t, admin, s.PKI.Client("victim").ID)
		time.Sleep(time.Minute)
		victim.Send(&protocol.Credit{Sub: 1, Bytes: 1 << 20, Records: 100})
		time.Sleep(time.Second)
		victim.Send(&protocol.ClusterStatus{})
		for m := victim.Receive(); m.Kind() != protocol.KindCluster; m = victim.Receive() {
			if m.Kind() != protocol.KindEvent {
				t.Errorf("while the node was cut off the victim got %v", m.Kind())
			}
		}

		others(s.Peers.Release)
		back := time.Now()
		for code := protocol.CodeNoQuorum; code != protocol.CodeRevoked; time.Sleep(20 * time.Millisecond) {
			c := cut.Connect(t, cut.PKI.Client("victim"))
			c.Send(&protocol.Hello{Versions: []uint64{protocol.Version}})
			m := c.Receive()
			c.Close()
			code = brokertest.Code(m)
			if code != protocol.CodeNoQuorum && code != protocol.CodeRevoked || time.Since(back) > time.Minute {
				t.Fatalf("%v after the node came back the victim got %#v", time.Since(back), m)
			}
		}

		for {
			m, err := victim.ReadFrame()
			if err != nil {
				break
			}
			if m.Kind() != protocol.KindEvent {
				t.Errorf("after the node came back the victim got %v", m.Kind())
			}
		}

		time.Sleep(time.Second)
		cut.Dial(t, "orders")
	})
}

// TestStaleAuthorityWithLeader: a node that has a leader and makes no progress serves with its old revocation list for
// 15 s at most.
func TestStaleAuthorityWithLeader(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		defer failpoint.Disarm()
		time.Sleep(3 * time.Second)
		ids := leaderFirst(s)
		admin := s.Nodes[ids[0]].Dial(t, "admin")
		victims := map[string]*brokertest.Raw{}
		for _, id := range ids[1:] {
			victims[id] = s.Nodes[id].Dial(t, "victim")
		}

		failpoint.Arm("fsm.apply", failpoint.Hang, 2) // the leader applies it first
		revoke(t, admin, s.PKI.Client("victim").ID)
		revoked := time.Now()
		lags := 0
		for id, c := range victims {
			last := c.WaitEnd()
			took := time.Since(revoked)
			switch code := brokertest.Code(last); {
			case code == protocol.CodeNoQuorum && took < 16*time.Second:
				lags++
				if leader, _ := s.Nodes[id].Replica.Leader(); leader != ids[0] {
					t.Errorf("%s follows %q: the test proves little", id, leader)
				}
			case code != protocol.CodeRevoked:
				t.Errorf("%s: ended after %v with %#v", id, took, last)
			}
		}

		if lags != 1 {
			t.Errorf("%d nodes lag, want 1", lags)
		}

		failpoint.Disarm()
		time.Sleep(time.Second)
		for id := range victims {
			s.Nodes[id].Dial(t, "orders")
		}
	})
}

// TestAbandonedChangeIsNotMadeLater: it would undo what the client has done meanwhile on another node.
func TestAbandonedChangeIsNotMadeLater(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s := brokertest.StartCluster(t, brokertest.Options{Nodes: 3, Memory: true})
		leader, alone, other := s.AwaitLeader(), s.Followers()[0], s.Followers()[1]
		admin := alone.Dial(t, "admin")
		mustSucceed(t, admin, &protocol.TopicCreate{Name: "t"})
		s.Stop(other.ID)
		s.Kill(leader.ID)
		time.Sleep(3 * time.Second)
		admin.Send(&protocol.TopicDelete{Name: "t"})
		synctest.Wait()
		admin.Close()
		s.Start(leader.ID, other.ID)
		time.Sleep(10 * time.Second)
		mustSucceed(t, alone.Dial(t, "admin"), &protocol.TopicGet{Name: "t"})
	})
}
