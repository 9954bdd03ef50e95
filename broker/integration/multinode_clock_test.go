package integration

import (
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

func stopAllAtOnce(c *brokertest.Cluster) {
	var stopping sync.WaitGroup
	for _, n := range c.Nodes {
		stopping.Go(n.Close)
	}
	stopping.Wait()
	clear(c.Nodes)
}

// The third node stays down, and its host drops every packet.
func TestFirstWriteAfterAColdStartHasTheRightTime(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		c := brokertest.StartCluster(t, brokertest.Options{Nodes: 3, Memory: true})
		_, err := c.Native("a").Publish(t.Context(), "jobs", client.Record{Body: []byte("before")})
		wantError(t, err, nil)

		stopAllAtOnce(c)
		c.Peers.Hold("n1", "n3")
		c.Peers.Hold("n2", "n3")
		time.Sleep(40 * time.Second)
		c.Start("n1", "n2")

		publisher := c.Native("a")
		ack, err := publisher.Publish(t.Context(), "jobs", client.Record{Body: []byte("after"), TTL: 30 * time.Second})
		wantError(t, err, nil)
		if age := time.Since(ack.Time); age.Abs() > time.Second {
			t.Errorf("the record is %v old when it is acknowledged", age)
		}

		delayed, err := publisher.Schedule(t.Context(), "jobs", client.Record{}, client.Delay(30*time.Second))
		wantError(t, err, nil)
		if wait := time.Until(delayed.Due); wait < 29*time.Second {
			t.Errorf("the delayed record is due in %v", wait)
		}
	})
}

func TestRestartedFollowerOfAnIdleClusterKnowsTheTime(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		c := brokertest.StartCluster(t, brokertest.Options{Nodes: 3, Memory: true})
		follower := c.Followers()[0].ID
		time.Sleep(15 * time.Second)
		c.Stop(follower)
		c.Start(follower)

		if behind := time.Since(time.UnixMilli(c.Nodes[follower].Replica.LogTimeMs())); behind.Abs() > time.Second {
			t.Errorf("its log time is %v behind", behind)
		}
	})
}

func TestOnlyTimedRecordsWaitForAcceptClock(t *testing.T) {
	suite.Need(t, suite.Check)
	logtest.Expect(t, "was not adjusted to the clocks", "log time is far behind")
	for name, nodes := range map[string]int{"single node": 0, "cluster": 3} {
		t.Run(name, func(t *testing.T) {
			var ahead atomic.Int64
			c := brokertest.StartCluster(t, brokertest.Options{Nodes: nodes, AllPorts: true, Change: func(o *node.Options) {
				o.Replica.WallClock = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
			}})
			publisher := c.Native("root")
			plain := client.Record{Body: []byte("plain")}
			brief := client.Record{Body: []byte("brief"), TTL: time.Minute}
			_, err := publisher.Publish(t.Context(), "jobs", plain)
			wantError(t, err, nil)

			ahead.Store(int64(30 * 24 * time.Hour))
			const advice = "first check the clocks"

			// These share batches.
			var futures []*client.Future
			for range 50 {
				futures = append(futures, publisher.PublishAsync(t.Context(), "jobs", plain),
					publisher.PublishAsync(t.Context(), "jobs", brief))
			}
			for i, future := range futures {
				_, err := future.Wait(t.Context())
				if refused := err != nil && strings.Contains(err.Error(), advice); refused != (i%2 == 1) {
					t.Fatalf("record %d: got the error %v", i, err)
				}
			}

			_, err = publisher.Schedule(t.Context(), "jobs", plain, client.Delay(time.Minute))
			wantText(t, err, advice)

			h := webtest.Dial(t, c.Nodes["n1"], "root")
			h.Do("POST", "/v1/topics/jobs/records", "plain").Want(200)
			h.Do("POST", "/v1/topics/jobs/records", "brief", "Waxwing-TTL", "1m").Want(400, advice)
			h.Do("POST", "/v1/topics/jobs/scheduled?due=1m", `{"body":"later"}`).Want(400, advice)

			wantError(t, admin.New(publisher).Cluster().AcceptClock(t.Context()), nil)
			_, err = publisher.Publish(t.Context(), "jobs", brief)
			wantError(t, err, nil)
			_, err = publisher.Schedule(t.Context(), "jobs", plain, client.Delay(time.Minute))
			wantError(t, err, nil)
		})
	}
}

func TestOneWrongClockRefusesNoTimedRecord(t *testing.T) {
	suite.Need(t, suite.Check)
	logtest.Expect(t, "log time is far behind")
	c := brokertest.StartCluster(t, brokertest.Options{Nodes: 3, AllPorts: true, Change: func(o *node.Options) {
		if o.ID == "n1" {
			o.Replica.WallClock = func() time.Time { return time.Now().Add(30 * 24 * time.Hour) }
		}
	}})

	h := webtest.Dial(t, c.Nodes["n1"], "root")
	h.Do("POST", "/v1/topics/jobs/records", "brief", "Waxwing-TTL", "1m").Want(200)
}
