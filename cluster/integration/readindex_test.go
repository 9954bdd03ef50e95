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

// inCluster runs a test with three whole nodes and an empty topic in a bubble. The leader has learned where clients
// reach each node, so nothing is proposed any more but by the test.
func inCluster(t *testing.T, test func(t *testing.T, s *brokertest.Cluster)) {
	synctest.Test(t, func(t *testing.T) {
		s := brokertest.StartCluster(t, brokertest.Options{Nodes: 3, Memory: true})
		time.Sleep(3 * time.Second)
		c := s.Leader().Dial(t, "orders")
		if m, ok := c.Request(&protocol.TopicCreate{Name: "orders"}).(*protocol.Topic); !ok {
			t.Fatalf("%+v", m)
		}
		c.Close()
		time.Sleep(time.Second) // the others hear that it is committed
		test(t, s)
	})
}

// linearizable asks for a topic.
func linearizable(name string) *protocol.TopicGet {
	return &protocol.TopicGet{Name: name, After: protocol.AfterLinearizable}
}

// nextOf returns the end of partition 0 from an answer; -1 = the answer has none.
func nextOf(m protocol.Message) int64 {
	if topic, ok := m.(*protocol.Topic); ok {
		return topic.Info.Offsets[0].Next
	}
	return -1
}

// leaderOf returns the leader and the other nodes.
func leaderOf(s *brokertest.Cluster) (leader string, others []string) {
	for _, id := range s.IDs {
		if _, self := s.Nodes[id].Replica.Leader(); self {
			leader = id
		} else {
			others = append(others, id)
		}
	}
	return leader, others
}

// answered runs a call in the background. The test can ask whether it has returned.
func answered[T any](call func() T) (done chan T) {
	done = make(chan T, 1)
	go func() { done <- call() }()
	synctest.Wait()
	return done
}

// TestLinearizableRead: what was acknowledged through one node is shown by each other one at once, in descriptions, in
// lists, as the start of a subscription and as its end.
func TestLinearizableRead(t *testing.T) {
	suite.Need(t, suite.Check)
	inCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		clients := map[string]*brokertest.Raw{}
		for _, id := range s.IDs {
			clients[id] = s.Nodes[id].Dial(t, "orders")
			defer clients[id].Close()
		}

		for n := range int64(30) {
			from, at := s.IDs[n%3], s.IDs[(n/3)%3]
			if p, ok := clients[from].Publish("orders", uint64(n), "a record").(*protocol.Published); !ok ||
				p.Batches[0].Offset != n {
				t.Fatalf("%+v", p)
			}
			if next := nextOf(clients[at].Request(linearizable("orders"))); next != n+1 {
				t.Errorf("%s shows %d records, %d were acknowledged", at, next, n+1)
			}

			if list, ok := clients[at].Request(&protocol.TopicList{Pattern: "orders",
				After: protocol.AfterLinearizable}).(*protocol.Topics); !ok ||
				list.Topics[0].Offsets[0].Next != n+1 {
				t.Errorf("%s lists %+v, %d were acknowledged", at, list, n+1)
			}

			sub, ok := clients[at].Request(&protocol.Subscribe{Sub: uint64(n), Patterns: []string{"orders"},
				After: protocol.AfterLinearizable}).(*protocol.Subscribed)
			if !ok || sub.Assignments[0].Start != n+1 || sub.Assignments[0].End != n+1 {
				t.Errorf("%s begins at %+v, %d were acknowledged", at, sub, n+1)
			}
		}
	})
}

// TestLinearizableReadWaits: a follower that has the log and has not applied it answers once it has.
func TestLinearizableReadWaits(t *testing.T) {
	suite.Need(t, suite.Check)
	inCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		leader, others := leaderOf(s)
		writer := s.Nodes[leader].Dial(t, "orders")
		defer writer.Close()

		if next := nextOf(writer.Request(linearizable("orders"))); next != 0 {
			t.Fatalf("%d records", next)
		}

		failpoint.Arm("fsm.apply", failpoint.Hang, 2) // the leader is the first to apply an entry
		defer failpoint.Disarm()

		if p, ok := writer.Publish("orders", 0, "first").(*protocol.Published); !ok {
			t.Fatalf("%+v", p)
		}

		time.Sleep(time.Second)
		slow := others[0]
		reader := s.Nodes[slow].Dial(t, "orders")
		if nextOf(reader.Request(&protocol.TopicGet{Name: "orders"})) == 1 {
			slow = others[1]
			reader.Close()
			reader = s.Nodes[slow].Dial(t, "orders")
		}
		defer reader.Close()

		if next := nextOf(reader.Request(&protocol.TopicGet{Name: "orders"})); next != 0 {
			t.Fatalf("%s has applied everything: it shows %d records", slow, next)
		}

		read := answered(func() protocol.Message { return reader.Request(linearizable("orders")) })
		time.Sleep(time.Second)
		select {
		case m := <-read:
			t.Errorf("%s answers %+v before it has applied what was acknowledged", slow, m)
		default:
			failpoint.Disarm()
			if next := nextOf(<-read); next != 1 {
				t.Errorf("%s shows %d records, 1 was acknowledged", slow, next)
			}
		}
	})
}

// TestReadIndexAnswersOfBefore: an answer to a request from before a read does not confirm the leader, however late it
// arrives. raft itself counts such answers. That matters if the leader was suspended while they waited in its sockets.
func TestReadIndexAnswersOfBefore(t *testing.T) {
	suite.Need(t, suite.Check)
	inCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		leader, others := leaderOf(s)
		group := s.Nodes[leader].Replica
		writer := s.Nodes[leader].Dial(t, "orders")
		defer writer.Close()

		nextOf(writer.Request(linearizable("orders")))
		for _, id := range others { // answers wait
			s.Peers.Hold(id, leader)
		}

		writer.Send(brokertest.PublishOf("orders", 0, "first"))
		time.Sleep(50 * time.Millisecond)
		for _, id := range others { // and nothing new is asked
			s.Peers.Hold(leader, id)
		}

		time.Sleep(10 * time.Millisecond)
		type found struct {
			index uint64
			err   error
		}

		read := answered(func() found {
			index, err := group.ReadIndex(t.Context())
			return found{index, err}
		})

		verified := answered(func() error { return raftOf(group).VerifyLeader().Error() })
		for _, id := range others {
			s.Peers.Release(id, leader)
		}

		time.Sleep(50 * time.Millisecond)
		select {
		case err := <-verified:
			if err != nil {
				t.Errorf("raft says %v", err)
			}
		default:
			t.Error("raft does not count answers of before: this test, and more than VerifyLeader, is not needed any more")
		}

		select {
		case f := <-read:
			t.Errorf("read index %d, %v: nobody was asked after the read", f.index, f.err)
		default:
			for _, id := range others {
				s.Peers.Release(leader, id)
			}
			if f := <-read; f.err != nil || f.index == 0 {
				t.Errorf("read index %d, %v", f.index, f.err)
			}
		}
	})
}

// TestLinearizableMinority: a node that is cut off answers no linearizable read, and says why, while the majority does;
// once it is back it shows what it missed.
func TestLinearizableMinority(t *testing.T) {
	suite.Need(t, suite.Check)
	inCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		leader, others := leaderOf(s)
		for written, alone := range []string{others[0], leader} {
			tell := &historyRun{Cluster: s}
			reader := s.Nodes[alone].Dial(t, "orders")
			writer := s.Nodes[others[1]].Dial(t, "orders")
			tell.alone(alone, true)
			m := writer.Publish("orders", uint64(written), "missed")
			for brokertest.Code(m) == protocol.CodeUnknownOutcome { // it was sent to the previous leader
				m = writer.Publish("orders", uint64(written), "missed")
			}

			if p, ok := m.(*protocol.Published); !ok || p.Batches[0].Offset != int64(written) {
				t.Fatalf("with %s alone: %+v", alone, m)
			}

			start := time.Now()
			m = reader.Request(linearizable("orders"))
			if took := time.Since(start); brokertest.Code(m) != protocol.CodeNoQuorum || took > 6*time.Second {
				t.Errorf("%s is alone and answers %+v after %v", alone, m, took)
			}
			if next := nextOf(reader.Request(&protocol.TopicGet{Name: "orders"})); next != int64(written) {
				t.Errorf("%s shows %d records of %d before", alone, next, written)
			}
			if next := nextOf(writer.Request(linearizable("orders"))); next != int64(written+1) {
				t.Errorf("%s shows %d records of %d", others[1], next, written+1)
			}

			tell.alone(alone, false)
			for m = reader.Request(linearizable("orders")); brokertest.Code(
				m) == protocol.CodeNoQuorum; m = reader.Request(linearizable("orders")) {
				if time.Since(start) > time.Minute {
					t.Fatalf("%s is back and answers %+v", alone, m)
				}
			}

			if next := nextOf(m); next != int64(written+1) {
				t.Errorf("%s is back and shows %d records of %d", alone, next, written+1)
			}

			reader.Close()
			writer.Close()
		}
	})
}
