package integration

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/clustertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const roundTrip = 10 * time.Millisecond

// TestOneRoundTrip: no write waits for the answer to an earlier one: not in the client, the queue of a follower or that
// of the leader, nor on the link to a follower. In a bubble only the network takes time.
func TestOneRoundTrip(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s := brokertest.StartCluster(t, brokertest.Options{Nodes: 3, Memory: true, Distance: roundTrip})
		time.Sleep(2 * time.Second) // heartbeats measure the distance
		leader, followers := leaderOf(s)
		c := (&historyRun{Cluster: s, t: t}).dial("admin", leader)
		write := func(int) {
			if _, err := c.Publish(t.Context(), "orders", client.Record{Body: []byte("x")}); err != nil {
				t.Error(err)
			}
		}
		write(0)
		write(0)
		if took := clustertest.Slowest(roundTrip, 20, write); took != roundTrip {
			t.Errorf("a publish at the leader took %v, with a round trip of %v", took, roundTrip)
		}

		p := clustertest.CreateTopic(t, s.Nodes[leader].Replica, "forwarded")
		follower := s.Nodes[followers[0]].Replica
		write = func(i int) {
			cmd := clustertest.Publish(p, byte(i+1), 0, make([]byte, 90))
			if _, _, err := follower.SubmitAndWait(t.Context(), cluster.AuthVersion{Policy: 99}, cmd); err != nil {
				t.Error(err)
			}
		}
		write(20)
		if took := clustertest.Slowest(roundTrip, 20, write); took != 2*roundTrip {
			t.Errorf("a forwarded command took %v, with a round trip of %v", took, roundTrip)
		}
	})
}

// TestBacklogLeavesAtOnce: a follower has missed many entries, and no further write wakes raft.
func TestBacklogLeavesAtOnce(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		const entries, inARequest = 240, 4
		s := brokertest.StartCluster(t, brokertest.Options{Nodes: 3, Memory: true, Distance: roundTrip,
			Change: func(o *node.Options) { o.Replica.AppendEntries = inARequest }})
		time.Sleep(2 * time.Second)
		id, followers := leaderOf(s)
		leader := raftOf(s.Nodes[id].Replica)
		s.Peers.Hold(followers[0], id)
		for range entries / inARequest {
			clustertest.Pad(t, leader, inARequest)
		}

		s.Peers.Release(followers[0], id)
		last := leader.LastIndex()
		time.Sleep(entries / inARequest * roundTrip)
		if got := raftOf(s.Nodes[followers[0]].Replica).LastIndex(); got < last {
			t.Errorf("the follower has %d of %d entries; one request at a time would have brought all", got, last)
		}
	})
}
