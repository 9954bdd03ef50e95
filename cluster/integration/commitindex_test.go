package integration

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestCommitIndexAtOnce: when a record is acknowledged, the followers hear at once that it is committed. In a bubble
// time only passes while everybody waits, and raft would let them wait for 50 to 100 ms.
func TestCommitIndexAtOnce(t *testing.T) {
	suite.Need(t, suite.Check)
	inCluster(t, func(t *testing.T, s *brokertest.Cluster) {
		leader, _ := leaderOf(s)
		writer := s.Nodes[leader].Dial(t, "orders")
		defer writer.Close()

		start := time.Now()
		for n := range uint64(20) {
			p, ok := writer.Publish("orders", n, "a record").(*protocol.Published)
			if !ok {
				t.Fatalf("%+v", p)
			}
			for id, node := range s.Nodes {
				if err := node.Replica.WaitApplied(t.Context(), p.Applied); err != nil {
					t.Fatalf("%s: %v", id, err)
				}
			}
		}

		if took := time.Since(start); took >= 50*time.Millisecond {
			t.Errorf("the followers have applied 20 records, one after the other, after %v", took)
		}
	})
}

// TestCommitIndexOfAnotherLog: a former leader does not send the new leader's commit index to its last follower. At
// those indexes, that follower has entries that no other node has.
func TestCommitIndexOfAnotherLog(t *testing.T) {
	suite.Need(t, suite.Nightly, "R-01")
	for range 10 { // elections are random, and about three runs in four reach the critical state
		synctest.Test(t, testCommitIndexOfAnotherLog)
	}
}

func testCommitIndexOfAnotherLog(t *testing.T) {
	s := brokertest.StartCluster(t, brokertest.Options{Nodes: 5, Memory: true})
	time.Sleep(3 * time.Second)
	leader, others := leaderOf(s)
	follower, majority := others[0], others[1:]
	defer s.Nodes[follower].Replica.WatchCommits()()
	writer := s.Nodes[leader].Dial(t, "orders")
	defer writer.Close()
	if _, ok := writer.Request(&protocol.TopicCreate{Name: "orders"}).(*protocol.Topic); !ok {
		t.Fatal("no topic")
	}
	time.Sleep(time.Second)

	// The former leader will need an idle link to the follower. It opens three if the commit index, a heartbeat and
	// raft's next request all wait for an answer at once.
	between(majority, []string{leader}, s.Peers.Hold)
	writer.Send(brokertest.PublishOf("orders", 0, "committed"))
	time.Sleep(time.Millisecond)
	s.Peers.Hold(follower, leader)
	between(majority, []string{leader}, s.Peers.Release)
	time.Sleep(300 * time.Millisecond)
	s.Peers.Release(follower, leader)
	time.Sleep(time.Second)

	between(majority, []string{leader, follower}, s.Peers.Hold)
	for n := range uint64(4) { // an entry each
		writer.Send(brokertest.PublishOf("orders", n+1, "on two of five nodes"))
		time.Sleep(10 * time.Millisecond)
	}
	s.Peers.Hold(follower, leader) // from now on it only listens
	next := leaderAmong(t, s, majority)
	between(majority, []string{leader}, s.Peers.Release)
	other := s.Nodes[next].Dial(t, "orders")
	defer other.Close()
	other.Request(&protocol.TopicCreate{Name: "orders.new"}) // only a command makes a node send its commit index
	last := s.Nodes[next].Replica.Status().Last
	follows := func() bool { return s.Nodes[leader].Replica.Status().Applied >= last }
	poll.Until(t, leader+" follows", 100*time.Millisecond, time.Minute, poll.True(follows))
	time.Sleep(time.Second)
	between(majority, []string{follower}, s.Peers.Release)
	s.Peers.Release(follower, leader)
	time.Sleep(5 * time.Second)
	if here, there := digestOf(s.Nodes[follower].Replica), digestOf(s.Nodes[next].Replica); here != there {
		t.Errorf("%s has applied what was never committed: its state is not that of %s", follower, next)
	}
}

// between calls a function for both directions between the nodes of two sides.
func between(one, other []string, do func(from, to string)) {
	for _, a := range one {
		for _, b := range other {
			do(a, b)
			do(b, a)
		}
	}
}

// leaderAmong waits until one of some nodes leads.
func leaderAmong(t *testing.T, s *brokertest.Cluster, ids []string) string {
	for range 200 {
		time.Sleep(100 * time.Millisecond)
		for _, id := range ids {
			if s.Nodes[id].Replica.IsLeader() {
				return id
			}
		}
	}
	t.Fatalf("none of %v leads", ids)
	return ""
}
