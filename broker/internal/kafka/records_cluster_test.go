package kafka_test

import (
	"context"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// links can isolate one node from the others.
type links struct {
	mu       sync.Mutex
	conns    map[string][]net.Conn // by the address of either end, and by "from " and that of the dialler
	isolated string
}

func (l *links) install(o *node.Options) {
	from, dial := o.Listen.Peer, o.Peers.Dial
	o.Peers.Dial = func(ctx context.Context, network, to string) (net.Conn, error) {
		conn, err := dial(ctx, network, to)
		if err != nil {
			return nil, err
		}

		l.mu.Lock()
		defer l.mu.Unlock()

		for _, end := range []string{from, to, "from " + from} {
			l.conns[end] = append(l.conns[end], conn)
			if l.isolated == end {
				conn.Close()
			}
		}
		return conn, nil
	}
}

func (l *links) isolate(address string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.isolated = address
	for _, conn := range l.conns[address] {
		conn.Close()
	}
}

// TestLeaderIsLost isolates the leader while batches are on their way. The producer repeats all of them at another
// node. The old leader must not tell a consumer that its offset is out of range.
func TestLeaderIsLost(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		l := &links{conns: map[string][]net.Conn{}}
		c := brokertest.StartCluster(t, brokertest.Options{AllPorts: true, Nodes: 3, Memory: true, Change: l.install})
		defer l.isolate("")

		leader := c.AwaitLeader()
		old, other := kafkatest.Dial(t, leader, "a"), kafkatest.Dial(t, c.Followers()[0], "a")
		send := func(k *kafkatest.Client, from, end int32) (answers []kmsg.ProduceResponseTopicPartition) {
			for i := from; i < end; i++ {
				must(t, k.Send(produceRequest("t", numbered(1, i, kmsg.Record{Value: []byte{byte(i)}}))))
			}
			for range end - from {
				a, err := k.Receive(produceRequest("t", nil))
				must(t, err)
				answers = append(answers, a.(*kmsg.ProduceResponse).Topics[0].Partitions[0])
			}
			return answers
		}

		send(old, 0, 2)
		l.isolate(leader.PeerAddr())
		if a := send(old, 2, 3)[0]; a.ErrorCode != api.NotEnoughReplicasAfterAppend && a.ErrorCode != api.NotEnoughReplicas {
			t.Errorf("without a majority: %+v", a)
		}

		for send(other, 0, 5)[4].ErrorCode != 0 {
			time.Sleep(100 * time.Millisecond)
		}

		p := fetch(t, other, "t", 5) // a follower may have to catch up first
		if p.ErrorCode != 0 || listOffset(other, "t", -1).Offset != 5 {
			t.Errorf("the end of the partition: %+v", p)
		}

		for i, r := range fetch(t, other, "t", 0).records {
			if r.Value[0] != byte(i) {
				t.Errorf("offset %d has record %d", i, r.Value[0])
			}
		}

		if q := fetchRequest(5, 1<<20, "t"); old.Send(q) == nil {
			if a, err := old.Receive(q); err == nil {
				t.Errorf("the old leader answers %+v", a)
			}
		}
	})
}

// kafka-python sends Metadata before it reads the answer to ApiVersions, and drops that answer if the connection has
// ended by then. It then takes the broker for Kafka 0.9, and never reads a record.
func TestNodeWithoutQuorumLetsAClientReadItsVersions(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		l := &links{conns: map[string][]net.Conn{}}
		c := brokertest.StartCluster(t, brokertest.Options{AllPorts: true, Nodes: 3, Memory: true, Change: l.install})
		alone := c.AwaitLeader()
		l.isolate(alone.PeerAddr())
		time.Sleep(5 * time.Second)

		k := kafkatest.Dial(t, alone, "a")
		kafkatest.Do[*kmsg.ApiVersionsResponse](k, &kmsg.ApiVersionsRequest{})

		began := time.Now()
		probe := &kmsg.MetadataRequest{}
		if err := k.Send(probe); err != nil {
			t.Fatal(err)
		}
		if _, err := k.Receive(probe); err == nil || time.Since(began) != time.Second {
			t.Errorf("got %v after %v, want the end of the connection after a second", err, time.Since(began))
		}
	})
}

// A client that loses its connection asks another node who leads. No error code does that for every request.
func TestNodeWithoutLeaderSendsClientsElsewhere(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		l := &links{conns: map[string][]net.Conn{}}
		c := brokertest.StartCluster(t, brokertest.Options{AllPorts: true, Nodes: 3, Memory: true, Change: l.install})
		leader := c.AwaitLeader()
		produce(kafkatest.Dial(t, leader, "a"), "t", plain(kmsg.Record{}))
		waiting := fetchRequest(1, 1<<20, "t")
		waiting.MinBytes, waiting.MaxWaitMillis = 1, 60_000
		requests := []kmsg.Request{waiting, produceRequest("t", plain(kmsg.Record{})), &kmsg.MetadataRequest{Version: 9},
			&kmsg.FindCoordinatorRequest{CoordinatorKey: "g"}, &kmsg.HeartbeatRequest{Group: "g", MemberID: "m"}}

		staysUntil := func(q kmsg.Request, end time.Time) bool {
			for k := kafkatest.Dial(t, leader, "a"); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
				if k.Send(q) != nil {
					return false
				}
				if _, err := k.Receive(q); err != nil {
					return time.Now().After(end)
				}
			}
			return true
		}

		l.isolate(leader.PeerAddr())
		var clients sync.WaitGroup
		for _, q := range requests {
			clients.Go(func() {
				patience := 2 * time.Second
				if q.Key() == int16(kmsg.Metadata) {
					patience += 5 * time.Second // It waits for the next leader.
				}

				if staysUntil(q, time.Now().Add(patience)) || staysUntil(q, time.Now().Add(time.Millisecond)) {
					t.Errorf("a client stays with %T", q)
				}
			})
		}

		clients.Wait()
		kafkatest.Do[*kmsg.ApiVersionsResponse](kafkatest.Dial(t, leader, "a"), &kmsg.ApiVersionsRequest{})
		l.isolate("")
		time.Sleep(5 * time.Second)
		if !staysUntil(requests[2], time.Now().Add(5*time.Second)) {
			t.Error("the node has a leader again, and still sends clients away")
		}
	})
}

// A Java client that has lost all its connections dials only the silent leader, and asks nobody for the new one.
func TestIdleConnectionsOutlastASlowElection(t *testing.T) {
	inZones(t, 3, nil, func(t *testing.T, z *zoned) {
		metadata := &kmsg.MetadataRequest{Version: 9}
		connect := func() *kafkatest.Client {
			k := kafkatest.Dial(t, z.follower, "app")
			kafkatest.Do[*kmsg.MetadataResponse](k, metadata)
			want(t, produce(k, "a", plain(kmsg.Record{})).ErrorCode, 0)
			return k
		}
		idle, asking, writing := connect(), connect(), connect()

		z.Peers.Hold(z.leader.ID, z.follower.ID)
		time.AfterFunc(6*time.Second, func() { z.Peers.Release(z.leader.ID, z.follower.ID) })

		// The leader's answer does not arrive. A producer repeats its record until it loses the connection.
		for q := produceRequest("a", plain(kmsg.Record{})); writing.Send(q) == nil; {
			a, err := writing.Receive(q)
			if err != nil {
				break
			}
			want(t, a.(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode, api.NotEnoughReplicasAfterAppend)
		}

		// The node has no leader now. Metadata waits for the next one.
		time.Sleep(time.Second)
		for _, k := range []*kafkatest.Client{asking, idle} {
			want(t, kafkatest.Do[*kmsg.MetadataResponse](k, metadata).ControllerID, brokerNumber(z.AwaitLeader()))
		}
	})
}

// franz-go keeps its coordinator for as long as it can connect to it.
func TestNodeThatStaysCutOffClosesItsPort(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		l := &links{conns: map[string][]net.Conn{}}
		c := brokertest.StartCluster(t, brokertest.Options{AllPorts: true, Nodes: 3, Memory: true, Change: l.install})
		defer l.isolate("")

		alone := c.AwaitLeader()
		connects := func() bool {
			conn, err := c.DialContext(t.Context(), "tcp", alone.KafkaAddr())
			if err == nil {
				conn.Close()
			}
			synctest.Wait()
			return err == nil
		}

		for range 2 {
			idle := kafkatest.Dial(t, alone, "a")
			want(t, produce(idle, "t", plain(kmsg.Record{})).ErrorCode, 0)

			l.isolate(alone.PeerAddr())
			time.Sleep(5 * time.Second)
			connects() // The first client would make the node close its port.
			if !connects() {
				t.Error("the port is closed while an election may still be in progress")
			}

			time.Sleep(7 * time.Second)
			connects() // The first client makes the node look at its state.
			if connects() {
				t.Error("a node that serves nobody still accepts connections")
			}
			if q := fetchRequest(0, 1<<20, "t"); idle.Send(q) == nil {
				t.Error("a node that serves nobody has kept an idle connection")
			}

			// raft backs off from a node that was away. Until it sends again, the node is behind, and takes no clients.
			l.isolate("")
			time.Sleep(30 * time.Second)
		}

		want(t, len(fetch(t, kafkatest.Dial(t, alone, "a"), "t", 0).records), 2)
	})
}

func TestNodeIsNotReadyWhileAnotherProcessHasItsPort(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		logtest.Expect(t, "the Kafka port cannot be opened")
		l := &links{conns: map[string][]net.Conn{}}
		c := brokertest.StartCluster(t, brokertest.Options{AllPorts: true, Nodes: 3, Memory: true, Change: l.install})
		defer l.isolate("")

		alone := c.AwaitLeader()
		l.isolate(alone.PeerAddr())
		time.Sleep(20 * time.Second)

		// The first client makes the node close its port.
		conn, err := c.DialContext(t.Context(), "tcp", alone.KafkaAddr())
		must(t, err)
		conn.Close()
		synctest.Wait()

		other, err := c.Clients.Listen(alone.KafkaAddr())
		must(t, err)
		l.isolate("")
		time.Sleep(15 * time.Second)
		want(t, isReady(t, alone), false)

		other.Close()
		time.Sleep(2 * time.Second)
		want(t, isReady(t, alone), true)
		want(t, produce(kafkatest.Dial(t, alone, "a"), "t", plain(kmsg.Record{})).ErrorCode, 0)
	})
}

func isReady(t *testing.T, n *brokertest.Node) bool {
	families, err := n.Registry.Gather()
	must(t, err)

	for _, family := range families {
		if family.GetName() == "waxwing_ready" {
			return family.GetMetric()[0].GetGauge().GetValue() == 1
		}
	}
	return false
}

// The node hears its leader, but its own links fail.
func TestNodeThatCannotForwardSendsProducersElsewhere(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		l := &links{conns: map[string][]net.Conn{}}
		c := brokertest.StartCluster(t, brokertest.Options{AllPorts: true, Nodes: 3, Memory: true, Change: l.install})
		defer l.isolate("")

		c.AwaitLeader()
		follower := c.Followers()[0]
		k := kafkatest.Dial(t, follower, "a")
		produce(k, "t", plain(kmsg.Record{}))
		l.isolate("from " + follower.PeerAddr())
		synctest.Wait()
		if a := produce(k, "t", plain(kmsg.Record{})); a.ErrorCode != api.NotLeaderOrFollower {
			t.Errorf("got %+v, want NOT_LEADER_OR_FOLLOWER", a)
		}
	})
}

// TestBatchesAfterALostOne: a leader loses a batch with its leadership, and forwards the later ones to its successor.
// librdkafka 2.0 takes "out of order" after "unknown" for a fatal error.
func TestBatchesAfterALostOne(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		l := &links{conns: map[string][]net.Conn{}}
		c := brokertest.StartCluster(t, brokertest.Options{AllPorts: true, Nodes: 3, Memory: true, Change: l.install})
		leader := c.AwaitLeader()
		k, other := kafkatest.Dial(t, leader, "a"), kafkatest.Dial(t, c.Followers()[0], "a")
		want := func(sequence int32, code int16) {
			t.Helper()
			if a := produce(k, "t", numbered(1, sequence, values(2, 1)...)); a.ErrorCode != code {
				t.Errorf("sequence %d: code %d, want %d", sequence, a.ErrorCode, code)
			}
		}

		want(0, 0)
		l.isolate(leader.PeerAddr())
		want(2, api.NotEnoughReplicasAfterAppend)
		for produce(other, "other", plain(kmsg.Record{})).ErrorCode != 0 {
			time.Sleep(100 * time.Millisecond)
		}

		l.isolate("")
		want(4, api.NotEnoughReplicas)
		want(6, api.NotEnoughReplicas)
		want(4, api.OutOfOrderSequenceNumber) // the producer has given the lost batch up
		want(2, 0)
		want(4, 0)
	})
}

// TestSmallestNodeLimitsRecords: every node has to hold what one of them accepts.
func TestSmallestNodeLimitsRecords(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		c := brokertest.StartCluster(t, brokertest.Options{Nodes: 3, Memory: true, AllPorts: true,
			Change: func(o *node.Options) {
				if o.ID == "n3" {
					o.Limits.MemoryBytes = 320 << 20
				}
			}})

		time.Sleep(time.Minute) // in the bubble; the nodes have registered their memory
		k := kafkatest.Dial(t, c.Nodes["n1"], "a")
		for size, want := range map[int]int16{2<<20 - 100: 0, 2 << 20: api.MessageTooLarge} {
			if a := produce(k, "t", plain(values(1, size)...)); a.ErrorCode != want {
				t.Errorf("%d bytes: %+v, want code %d", size, a, want)
			}
		}
	})
}
