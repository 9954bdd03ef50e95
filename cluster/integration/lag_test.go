package integration

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster/internal/transport"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/clustertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// laggingCluster has three nodes with 1 GiB. Entries can be slow to reach one follower, while heartbeats are not.
type laggingCluster struct {
	*brokertest.Cluster
	leader, follower string

	slowNode atomic.Pointer[string]
	delay    atomic.Int64 // for each request with entries to slowNode; a change also affects requests that wait
}

func withLaggingCluster(t *testing.T, test func(*testing.T, *laggingCluster)) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		c := &laggingCluster{}
		c.slowNode.Store(new(""))
		c.Cluster = brokertest.StartCluster(t, brokertest.Options{Nodes: 3, Memory: true, Change: func(o *node.Options) {
			o.Limits.MemoryBytes = 1 << 30
			*brokertest.Field[transport.Intercept](o.Peers, "intercept") = c.intercept
		}})
		defer c.delay.Store(0)

		leader, followers := leaderOf(c.Cluster)
		c.leader = leader
		c.follower = followers[0]
		c.slowNode.Store(&followers[0])
		test(t, c)
	})
}

func (c *laggingCluster) intercept(to raft.ServerID, request, answer any) error {
	q, isAppend := request.(*raft.AppendEntriesRequest)
	if !isAppend || answer != nil || len(q.Entries) == 0 || string(to) != *c.slowNode.Load() {
		return nil
	}

	for began := time.Now(); time.Since(began) < time.Duration(c.delay.Load()); {
		time.Sleep(10 * time.Millisecond)
	}
	return nil
}

// publishEvery publishes single records at the leader, until it is stopped.
func (c *laggingCluster) publishEvery(t *testing.T, interval time.Duration) (stop func()) {
	publisher := (&historyRun{Cluster: c.Cluster, t: t}).dial("admin", c.leader)
	return tick.Start(t.Context(), func(ctx context.Context) {
		for range tick.Every(ctx, interval) {
			_, err := publisher.Publish(t.Context(), "orders", client.Record{Body: make([]byte, 256)})
			if err != nil {
				t.Error(err)
			}
		}
	})
}

// reportedLag returns the lag of the follower in the status of the cluster.
func (c *laggingCluster) reportedLag(t *testing.T) time.Duration {
	for _, m := range c.Nodes[c.leader].Replica.Members(t.Context()).Members {
		if m.ID == c.follower && m.Error == "" {
			return time.Duration(m.LagMs) * time.Millisecond
		}
	}

	t.Fatal("the status has no figures of the follower")
	return 0
}

func (c *laggingCluster) followerServes() bool { return c.Nodes[c.follower].Broker.Authority().Valid() }

func TestSmallEntriesShareARequest(t *testing.T) {
	withLaggingCluster(t, func(t *testing.T, c *laggingCluster) {
		c.delay.Store(int64(500 * time.Millisecond))
		stop := c.publishEvery(t, 20*time.Millisecond)
		time.Sleep(6 * time.Second)
		stop()

		const inASecond = 50
		last := c.Nodes[c.leader].Replica.Status().Last
		if behind := last - c.Nodes[c.follower].Replica.Status().Last; behind > inASecond {
			t.Errorf("the follower lacks %d entries, want at most %d", behind, inASecond)
		}
	})
}

func TestSubscriberLeavesAFollowerThatGetsNoEntries(t *testing.T) {
	withLaggingCluster(t, func(t *testing.T, c *laggingCluster) {
		defer c.publishEvery(t, time.Second)()
		time.Sleep(2 * time.Second)

		reader := (&historyRun{Cluster: c.Cluster, t: t}).dial("admin", c.follower)
		subscription, err := reader.Subscribe(t.Context(), client.SubscribeOptions{Topics: []string{"orders"}})
		if err != nil {
			t.Fatal(err)
		}

		// These records reach the subscriber only through another node.
		c.delay.Store(int64(time.Hour))
		ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
		defer cancel()
		for range 3 {
			if _, err := subscription.Next(ctx); err != nil {
				t.Fatalf("the subscriber has stayed at the follower: %v", err)
			}
		}

		for range 20 {
			if lag := c.reportedLag(t); c.followerServes() || lag < protocol.NodeLagMax {
				t.Fatalf("the follower serves clients: %t; its lag is %v", c.followerServes(), lag)
			}
			time.Sleep(time.Second)
		}

		c.delay.Store(0)
		time.Sleep(3 * time.Second)
		if lag := c.reportedLag(t); !c.followerServes() || lag > time.Second {
			t.Errorf("after catching up, the follower serves clients: %t; its lag is %v", c.followerServes(), lag)
		}
	})
}

func TestWorkerAtALaggingFollowerWaitsOnceForABacklog(t *testing.T) {
	withLaggingCluster(t, func(t *testing.T, c *laggingCluster) {
		const jobs, delay = 20, 3 * time.Second
		defer c.publishEvery(t, 200*time.Millisecond)()
		time.Sleep(10 * time.Second)

		worker := (&historyRun{Cluster: c.Cluster, t: t}).dial("admin", c.follower)
		_, err := worker.Groups().Create(t.Context(), "workers", client.GroupSpec{Topics: []string{"orders"}},
			client.Earliest())
		if err != nil {
			t.Fatal(err)
		}

		consumer, err := worker.OpenConsumer(t.Context(), "workers", client.ConsumeOptions{})
		if err != nil {
			t.Fatal(err)
		}
		defer consumer.Close()

		c.delay.Store(int64(delay))
		ctx, cancel := context.WithTimeout(t.Context(), 5*delay)
		defer cancel()
		for done := range jobs {
			job, err := consumer.Next(ctx)
			if err != nil {
				t.Fatalf("the worker has got %d of %d jobs that its node has: %v", done, jobs, err)
			}

			time.Sleep(100 * time.Millisecond)
			job.Ack()
		}
	})
}

func TestStandbyKeepsItsClientsWhenItLags(t *testing.T) {
	withLaggingCluster(t, func(t *testing.T, c *laggingCluster) {
		demotion := state.Encode(&memberstate.SetStandby{Node: c.follower, Peer: c.follower})
		if _, _, err := c.Nodes[c.leader].Replica.ProposeAndWait(t.Context(), demotion); err != nil {
			t.Fatal(err)
		}
		defer c.publishEvery(t, time.Second)()
		time.Sleep(10 * time.Second)

		c.delay.Store(int64(time.Hour))
		time.Sleep(50 * time.Second)
		if lag := c.reportedLag(t); !c.followerServes() || lag < 45*time.Second {
			t.Errorf("the standby serves clients: %t; its lag is %v", c.followerServes(), lag)
		}
	})
}

func TestFollowerKeepsItsClientsWithoutMuchLag(t *testing.T) {
	withLaggingCluster(t, func(t *testing.T, c *laggingCluster) {
		stop := c.publishEvery(t, 200*time.Millisecond)
		c.delay.Store(int64(3 * time.Second))
		for second := range 30 {
			time.Sleep(time.Second)
			if !c.followerServes() {
				t.Errorf("after %d s of steady delay, the follower has sent its clients away", second)
				break
			}
		}
		stop()

		time.Sleep(time.Minute)
		if lag := c.reportedLag(t); lag != 0 {
			t.Errorf("the follower of an idle cluster has a lag of %v", lag)
		}
	})
}

func TestReturningNodeIsReadyOnlyWithWhatItHasMissed(t *testing.T) {
	withLaggingCluster(t, func(t *testing.T, c *laggingCluster) {
		leader := c.Nodes[c.leader].Replica
		partition := clustertest.CreateTopic(t, leader, "orders")
		c.Stop(c.follower)

		// These entries need several requests.
		var missed uint64
		for i := range uint64(40) {
			var err error
			body := fmt.Appendf(nil, "%100000d", i)
			if _, missed, err = leader.ProposeAndWait(t.Context(), clustertest.Publish(partition, 1, i, body)); err != nil {
				t.Fatal(err)
			}
		}

		c.delay.Store(int64(time.Second))
		c.Start(c.follower)
		if applied := c.Nodes[c.follower].Replica.Status().Applied; applied < missed {
			t.Errorf("the node is ready at entry %d, but %d were committed before its start", applied, missed)
		}
	})
}

func TestNodeGetsEntriesAsSoonAsItReturns(t *testing.T) {
	withLaggingCluster(t, func(t *testing.T, c *laggingCluster) {
		defer c.publishEvery(t, time.Second)()

		// raft's longest back-off is about 10 s. These outages end at different moments of it.
		for _, outage := range []time.Duration{23 * time.Second, 47 * time.Second} {
			c.Stop(c.follower)
			time.Sleep(outage)

			began := time.Now()
			c.Start(c.follower)
			if took := time.Since(began); took > 2*time.Second {
				t.Errorf("after an outage of %v, the node needed %v to catch up, want at most 2s", outage, took)
			}
		}
	})
}
