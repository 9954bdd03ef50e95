package integration

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// withCluster runs a test with three whole nodes in a bubble.
func withCluster(t *testing.T, test func(t *testing.T, s *brokertest.Cluster)) {
	o := brokertest.Options{Nodes: 3, Memory: true}
	synctest.Test(t, func(t *testing.T) { test(t, brokertest.StartCluster(t, o)) })
}

// TestSeveralAnyNode: each node serves every request; a client reads on its node what it wrote through it; WELCOME
// names the leader.
func TestSeveralAnyNode(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		time.Sleep(3 * time.Second) // the leader notes where clients reach each node
		leader := s.Leader()
		version := uint64(1)
		for id, n := range s.Nodes {
			c := n.Dial(t, "orders")
			if c.Welcome.Node != id || c.Welcome.Leader != leader.Addr {
				t.Errorf("%s says that the leader is at %q, it is at %q", c.Welcome.Node, c.Welcome.Leader, leader.Addr)
			}

			name := "orders." + id
			created, ok := c.Request(&protocol.TopicCreate{Name: name}).(*protocol.Topic)
			if !ok || !created.Created {
				t.Fatalf("%s: create: %+v", id, created)
			}
			if got, ok := c.Request(&protocol.TopicGet{Name: name}).(*protocol.Topic); !ok ||
				got.Info.Incarnation != created.Info.Incarnation {
				t.Errorf("%s: get after create: %+v", id, got)
			}
			if p, ok := c.Publish(name, 0, "first").(*protocol.Published); !ok || p.Batches[0].Offset != 0 || p.Applied == 0 {
				t.Errorf("%s: publish: %+v", id, p)
			}

			if p, ok := c.Publish("auto."+id, 0, "first").(*protocol.Published); !ok || p.Batches[0].Offset != 0 {
				t.Errorf("%s: publish to a topic that is created by itself: %+v", id, p)
			}

			applied, ok := c.Request(&protocol.PolicyApply{Expect: version,
				Document: []byte(brokertest.Policy + "# changed by " + id)}).(*protocol.Policy)
			if !ok || applied.Version != version+1 {
				t.Fatalf("%s: policy: %+v", id, applied)
			}

			version++
			if got, ok := c.Request(&protocol.PolicyGet{}).(*protocol.Policy); !ok || got.Version != version {
				t.Errorf("%s: policy after a change: %+v", id, got)
			}
			if _, ok := c.Request(&protocol.SnapshotOpen{}).(*protocol.Snapshot); !ok {
				t.Errorf("%s: no snapshot", id)
			}
			c.Close()
		}
	})
}

// TestSeveralLeaderEvent: when another node leads, clients are told where it is.
func TestSeveralLeaderEvent(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		time.Sleep(3 * time.Second)
		old := s.Leader()
		var left *brokertest.Node
		for _, n := range s.Nodes {
			if n != old {
				left = n
			}
		}

		c := left.Dial(t, "orders")
		for id, n := range s.Nodes {
			if n == old {
				s.Kill(id)
				break
			}
		}

		for {
			m := c.Receive()
			e, ok := m.(*protocol.Event)
			if !ok || e.Type != protocol.EventLeader {
				t.Fatalf("%+v", m)
			}

			if e.Text != old.Addr {
				if want := s.Leader().Addr; e.Text != want {
					t.Errorf("the leader is at %q, it is at %q", e.Text, want)
				}
				break
			}
		}
	})
}

// TestSeveralPlannedStop: a leader keeps serving after a transfer: a publish through it is done by the next leader.
// Then it tells its clients who leads, and only then to go.
func TestSeveralPlannedStop(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		time.Sleep(3 * time.Second)
		old := s.Leader()
		c := old.Dial(t, "orders")
		if p, ok := c.Publish("orders", 0, "first").(*protocol.Published); !ok || p.Batches[0].Offset != 0 {
			t.Fatalf("publish: %+v", p)
		}

		old.Replica.TransferLeadership(t.Context())
		leader := s.Leader()
		if leader == old {
			t.Fatal("it leads, and has transferred leadership")
		}
		if p, ok := c.Publish("orders", 1, "second").(*protocol.Published); !ok || p.Batches[0].Offset != 1 {
			t.Fatalf("publish through a leader that has transferred leadership: %+v", p)
		}

		go old.Broker.Shutdown(t.Context())
		for told := false; ; {
			e, ok := c.Receive().(*protocol.Event)
			switch {
			case !ok:
				t.Fatalf("%+v", e)
			case e.Type == protocol.EventLeader:
				told = e.Text == leader.Addr
			case e.Type == protocol.EventClosing:
				if !told {
					t.Errorf("it closes with %q and has not told that the leader is at %s", e.Text, leader.Addr)
				}
				return
			}
		}
	})
}

// TestSeveralTopicUnknown: the leader is cut off while it creates a topic for its first record, and the outcome of the
// creation is unknown. The record was not sent: it is there, or the client learns that it may try again.
func TestSeveralTopicUnknown(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		ids := leaderFirst(s)
		c := s.Nodes[ids[0]].Dial(t, "orders")
		change := func(do func(from, to string)) {
			for _, id := range ids[1:] {
				do(ids[0], id)
				do(id, ids[0])
			}
		}

		change(s.Peers.Hold)
		time.AfterFunc(3*time.Second, func() { change(s.Peers.Release) })
		id := c.Send(brokertest.PublishOf("new", 0, "first"))
		for {
			of, m := c.ReceiveID()
			if of != id {
				continue
			}
			if e, ok := m.(*protocol.Error); ok && e.Code != protocol.CodeStale || !ok &&
				m.Kind() != protocol.KindPublished {
				t.Errorf("%#v", m)
			}
			return
		}
	})
}

// TestSeveralNoQuorum: a node without a leader for 10 s ends its connections, and takes none until there is one.
func TestSeveralNoQuorum(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		var left *brokertest.Node
		for _, n := range s.Nodes {
			if n != s.Leader() {
				left = n
			}
		}

		c := left.Dial(t, "orders")
		for id, n := range s.Nodes {
			if n != left {
				s.Kill(id)
			}
		}

		start := time.Now()
		last := c.WaitEnd()
		if e, ok := last.(*protocol.Event); !ok || e.Type != protocol.EventClosing || e.Code != protocol.CodeNoQuorum {
			t.Errorf("it ended with %+v", last)
		}
		if took := time.Since(start); took > 15*time.Second {
			t.Errorf("after %v", took)
		}

		refused := left.Connect(t, left.PKI.Client("orders"))
		refused.Send(&protocol.Hello{Versions: []uint64{protocol.Version}})
		if m := refused.Receive(); brokertest.Code(m) != protocol.CodeNoQuorum {
			t.Errorf("answered with %+v", m)
		}
	})
}

// TestSeveralCursorAhead: a node that lags says so to a client that has read more elsewhere, and serves it once it has
// caught up. The leader knows that there is no such position.
func TestSeveralCursorAhead(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		leader, lags := s.Leader(), ""
		for id, n := range s.Nodes {
			if n != leader {
				lags = id
			}
		}

		c := leader.Dial(t, "orders")
		c.Request(&protocol.TopicCreate{Name: "orders"})
		first := c.Publish("orders", 0, "first").(*protocol.Published)
		if m, ok := s.Nodes[lags].Dial(t, "orders").Request(&protocol.TopicGet{Name: "orders",
			After: first.Applied}).(*protocol.Topic); !ok {
			t.Fatalf("%+v", m)
		}

		for id := range s.Nodes {
			s.Peers.Hold(id, lags)
		}

		second := c.Publish("orders", 1, "second").(*protocol.Published)
		three := uint32(3)
		c.Request(&protocol.TopicAlter{Name: "orders",
			Spec: protocol.TopicSpec{Partitions: three}})
		born := c.Request(&protocol.TopicCreate{Name: "born"}).(*protocol.Topic)

		subscribe := func(n *brokertest.Node, p protocol.Cursor) protocol.Message {
			r := n.Dial(t, "orders")
			defer r.Close()
			return r.Request(&protocol.Subscribe{Sub: 1, Patterns: []string{">"}, Start: protocol.StartEarliest,
				CreditBytes: 1 << 20, CreditRecords: 100, Cursors: []protocol.Cursor{p}})
		}

		for name, p := range map[string]protocol.Cursor{
			"offset":      {Topic: "orders", Incarnation: first.Batches[0].Incarnation, Offset: second.Batches[0].Offset + 1},
			"partition":   {Topic: "orders", Incarnation: first.Batches[0].Incarnation, Partition: three - 1},
			"incarnation": {Topic: "born", Incarnation: born.Info.Incarnation},
		} {
			if m := subscribe(s.Nodes[lags], p); brokertest.Code(m) != protocol.CodeNotCaughtUp {
				t.Errorf("%s: %s answered %+v", name, lags, m)
			}
			if m, ok := subscribe(leader, p).(*protocol.Subscribed); !ok {
				t.Errorf("%s: the leader answered %+v", name, m)
			}
		}

		if m := subscribe(leader, protocol.Cursor{Topic: "orders", Incarnation: first.Batches[0].Incarnation,
			Offset: 3}); brokertest.Code(m) != protocol.CodeOutOfRange {
			t.Errorf("the leader knows that there is no offset 3: %+v", m)
		}

		for id := range s.Nodes {
			s.Peers.Release(id, lags)
		}

		p := protocol.Cursor{Topic: "born", Incarnation: born.Info.Incarnation}
		for try := 0; brokertest.Code(subscribe(s.Nodes[lags], p)) == protocol.CodeNotCaughtUp; try++ {
			if try > 600 {
				t.Fatalf("%s has not caught up within a minute", lags)
			}
			time.Sleep(100 * time.Millisecond)
		}
	})
}

// TestKeepAlive: while a publish keeps the reader waiting for a leader, the client gets a keep-alive, because the
// answer to a PING of its own would have to wait as well. A client that asks for nothing gets none.
func TestKeepAlive(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		alone := s.IDs[0]
		waits, idle := s.Nodes[alone].Dial(t, "orders"), s.Nodes[s.IDs[1]].Dial(t, "orders")
		defer waits.Close()
		defer idle.Close()

		idle.Request(&protocol.WhoAmI{})
		for _, other := range s.IDs[1:] {
			s.Peers.Hold(alone, other)
			s.Peers.Hold(other, alone)
			defer s.Peers.Release(alone, other)
			defer s.Peers.Release(other, alone)
		}

		waits.Send(brokertest.PublishOf("created.by.itself", 0, "a record"))
		for err := error(nil); err == nil; { // without a leader for 10 s the node ends the connection
			_, err = waits.ReadFrame()
		}

		if waits.Pings < 5 {
			t.Errorf("%d signs of life", waits.Pings)
		}

		idle.Request(&protocol.WhoAmI{})
		if idle.Pings > 0 {
			t.Errorf("%d signs of life while nothing was asked", idle.Pings)
		}
	})
}
