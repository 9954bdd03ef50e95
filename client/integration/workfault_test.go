package integration

import (
	"context"
	"crypto/rand"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// isolate holds or releases all links of a node.
func (q *workQueue) isolate(id string, set func(from, to string)) {
	for _, other := range q.IDs {
		set(id, other)
		set(other, id)
	}
}

func at(nodes ...*brokertest.Node) func(*client.Options) {
	return func(o *client.Options) {
		o.Servers = nil
		for _, n := range nodes {
			o.Servers = append(o.Servers, n.Addr)
		}
	}
}

// thinConn reads 200 KB/s.
type thinConn struct{ net.Conn }

func (c thinConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	time.Sleep(time.Duration(n) * 5 * time.Microsecond)
	return n, err
}

// The recall arrives right behind the record.
func TestLargeJobOnAThinLink(t *testing.T) {
	withWorkQueue(t, 0, client.GroupSpec{}, func(t *testing.T, q *workQueue) {
		q.work(q.connect("a", func(o *client.Options) {
			dial := o.Dialer
			o.Dialer = func(ctx context.Context, network, address string) (net.Conn, error) {
				c, err := dial(ctx, network, address)
				return thinConn{c}, err
			}
		}), client.ConsumeOptions{}, nil)

		time.Sleep(time.Second)
		body := make([]byte, 600_000)
		rand.Read(body)
		check(t, errOf(q.admin.Publish(t.Context(), "orders", client.Record{Body: body})))
		q.after(4*time.Second, 1)
	})
}

func TestSilentWorkersKillNoRecord(t *testing.T) {
	withWorkQueue(t, 0, client.GroupSpec{MaxDeliver: 1, AckWait: 3 * time.Second}, func(t *testing.T, q *workQueue) {
		for _, name := range []string{"a", "b", "c"} {
			q.start(name)
			time.Sleep(time.Second)
		}

		for _, name := range []string{"a", "b"} {
			q.Clients.Hold("n1.client", name)
			defer q.Clients.Release("n1.client", name)
		}

		q.add(1, 0)
		q.after(10*time.Second, 1)
	})
}

func TestSuspectIdlesOtherHandlersOnlyBriefly(t *testing.T) {
	withWorkQueue(t, 0, client.GroupSpec{}, func(t *testing.T, q *workQueue) {
		b := q.start("b")
		q.add(1, time.Hour)
		time.Sleep(time.Second)
		q.work(q.connect("a", nil), client.ConsumeOptions{Concurrency: 8}, nil)
		q.add(1, time.Hour)
		time.Sleep(time.Second)
		b.setDown(true)
		time.Sleep(7 * time.Second)
		q.add(100, time.Millisecond)
		if done := q.doneAfter(25 * time.Second); done != 100 || q.runs["0@0"] != 2 {
			t.Errorf("%d short jobs are done, and the suspect was begun %d times", done, q.runs["0@0"])
		}
	})
}

func TestWorkerLeavesAnIsolatedNodeInTime(t *testing.T) {
	suite.Need(t, suite.Full)
	for _, role := range []string{"follower", "leader", "silent follower", "silent leader"} {
		t.Run(role, func(t *testing.T) {
			withWorkQueue(t, 3, client.GroupSpec{}, func(t *testing.T, q *workQueue) {
				isolated, other := q.Followers()[0], q.Followers()[1]
				if strings.HasSuffix(role, "leader") {
					isolated = q.Leader()
				}

				q.work(q.connect("a", at(isolated, other)), client.ConsumeOptions{}, nil)
				time.Sleep(6 * time.Second)
				q.add(1, 20*time.Second)
				time.Sleep(time.Second)
				q.work(q.connect("b", at(other)), client.ConsumeOptions{}, nil)
				q.isolate(isolated.ID, q.Peers.Hold)
				defer q.isolate(isolated.ID, q.Peers.Release)

				if strings.HasPrefix(role, "silent") {
					q.Clients.Hold(isolated.ID+".client", "a")
					defer q.Clients.Release(isolated.ID+".client", "a")
				}
				q.after(20*time.Second, 1)
			})
		})
	}
}

func TestWorkerFollowsAShorterAckWait(t *testing.T) {
	withWorkQueue(t, 0, client.GroupSpec{AckWait: 10 * time.Minute}, func(t *testing.T, q *workQueue) {
		q.start("a")
		q.add(1, time.Millisecond)
		time.Sleep(time.Second)
		check(t, errOf(q.admin.Groups().Alter(t.Context(), "billing", client.GroupSpec{AckWait: 5 * time.Second})))
		q.add(1, 8*time.Second)
		q.after(10*time.Second, 2)
	})
}

// The release waits behind slow acknowledgements, and a recall comes meanwhile.
func TestLateReleaseSparesTheNextDelivery(t *testing.T) {
	suite.Need(t, suite.Check)
	withWorkQueue(t, 3, client.GroupSpec{}, func(t *testing.T, q *workQueue) {
		leader := q.Leader()
		q.add(5, 0)
		k := openConsumer(t, q.connect("a", at(leader)).Client, 0)
		list, err := k.Fetch(t.Context(), 5, time.Minute)
		check(t, err)
		q.isolate(leader.ID, q.Peers.Hold)
		for _, d := range list[:4] {
			d.Ack()
		}

		list[4].Release()
		time.AfterFunc(300*time.Millisecond, func() { q.isolate(leader.ID, q.Peers.Release) })
		again := next(t, k)
		defer again.KeepAlive()()

		q.start("b")
		q.after(2*time.Second, 0)
	})
}

// A command that names a record outside the group is refused as a whole.
func TestForgedHeldRecordBlocksNoJob(t *testing.T) {
	withWorkQueue(t, 0, client.GroupSpec{DeadLetter: "dead"}, func(t *testing.T, q *workQueue) {
		check(t, errOf(q.admin.Publish(t.Context(), "dead", client.Record{})))
		q.add(1, 0)
		join := &protocol.Consume{Sub: 1, Group: "billing", Window: 10}
		for _, name := range []topic.Name{"orders", "dead"} {
			in, _ := q.Nodes["n1"].Replica.View().Topic(name)
			join.Held = append(join.Held, protocol.HeldRecord{ID: uint64(in.Partitions[0]), Attempt: 1})
		}

		liar := q.Nodes["n1"].Dial(t, "liar")
		liar.Request(join)
		synctest.Wait() // the answer comes before the coordinator has the claim
		q.start("b")
		q.after(time.Second, 0)
		liar.Conn.Close()
		q.after(10*time.Second, 1)
	})
}

func TestLateAckCountsForASuspect(t *testing.T) {
	withWorkQueue(t, 0, client.GroupSpec{MaxDeliver: 1}, func(t *testing.T, q *workQueue) {
		q.add(2, 0)
		k := openConsumer(t, q.admin, 0)
		held := []*client.Delivery{next(t, k), next(t, k)}
		check(t, errOf(q.admin.Groups().Pause(t.Context(), "billing")))
		time.Sleep(time.Minute)
		for _, d := range held {
			check(t, d.AckSync(t.Context()))
		}
	})
}
