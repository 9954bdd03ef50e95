package broker_test

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/brokertest"
	"github.com/waxwing-mq/waxwing/test/kafkatest"
	"github.com/waxwing-mq/waxwing/test/webtest"
)

// withTenants runs a node with 1 GiB. Each identity below "tenant" may use all topics, and others have no right.
func withTenants(t *testing.T, change func(*session.Limits), test func(*testing.T, *brokertest.Node)) {
	o := brokertest.Options{Limits: session.DefaultLimits(), Policy: brokertest.PolicyFor("nobody", "publish", "x")}
	for i := range 8 {
		o.Policy += fmt.Sprintf(`  - identity: spiffe://test.example/client/tenant%d
    allow: [{verbs: [publish, subscribe, manage], topics: [">"]}]
`, i)
	}
	o.Limits.MemoryBytes = 1 << 30
	change(&o.Limits)
	withAllPorts(t, o, test)
}

func TestConnectionsHaveSharesAndAReserve(t *testing.T) {
	withTenants(t, func(l *session.Limits) { l.Connections = 64 }, func(t *testing.T, n *brokertest.Node) {
		greedy := func(name string) (got int) {
			for ; ; got++ {
				r := n.Connect(t, n.PKI.Client(name))
				if r.Send(&protocol.Hello{Versions: []uint64{1}}); r.Receive().Kind() != protocol.KindWelcome {
					return got
				}
			}
		}
		var got []int
		for _, name := range strings.Fields("stranger1 stranger2 tenant0 tenant1 tenant2 tenant3 tenant4 tenant5 admin") {
			got = append(got, greedy(name))
		}
		if want := []int{5, 0, 43, 8, 4, 2, 1, 1, 16}; !slices.Equal(got, want) {
			t.Errorf("the identities got %v connections, want %v", got, want)
		}
	})
}

func TestClaimedLengthsStopNoPublisher(t *testing.T) {
	withTenants(t, func(*session.Limits) {}, func(t *testing.T, n *brokertest.Node) {
		for _, name := range []string{"stranger1", "stranger2", "stranger3", "tenant1", "tenant2"} {
			header := binary.BigEndian.AppendUint32(nil, 64<<20)
			header = append(header, kafkatest.Frame(&kmsg.ProduceRequest{Version: 7}, 1)[4:12]...)
			kafkatest.Dial(t, n, name).Conn.Write(header)
			synctest.Wait()
		}
		h, began := webtest.Dial(t, n, "tenant0"), time.Now()
		h.Do("PUT", "/v1/topics/orders", "").Want(200)
		h.Do("POST", "/v1/topics/orders/records", strings.Repeat("x", 500_000)).Want(200)
		fillTopic(t, clientAt(t, n, "tenant0"), "orders", 1, 500_000)
		if took := time.Since(began); took > time.Second {
			t.Errorf("two publishes took %v", took)
		}
	})
}

func TestANewRightEndsTheSharingWithStrangers(t *testing.T) {
	withTenants(t, func(*session.Limits) {}, func(t *testing.T, n *brokertest.Node) {
		late := clientAt(t, n, "late")
		n.SetPolicy(t, brokertest.PolicyFor("late", "publish, manage", "orders"))
		_, err := late.Topics().Create(t.Context(), "orders", client.TopicSpec{})
		noError(t, err)
		for range 8 {
			header := binary.BigEndian.AppendUint32(nil, 1<<20)
			header = append(header, kafkatest.Frame(&kmsg.ProduceRequest{Version: 7}, 1)[4:12]...)
			kafkatest.Dial(t, n, "stranger").Conn.Write(header)
		}
		synctest.Wait()
		_, err = late.Publish(t.Context(), "orders", client.Record{Body: make([]byte, 500_000)})
		noError(t, err)
	})
}

func TestIdleFetchesDelayNoOtherFetch(t *testing.T) {
	withTenants(t, func(*session.Limits) {}, func(t *testing.T, n *brokertest.Node) {
		const partitions = 500
		_, err := clientAt(t, n, "tenant0").Topics().Create(t.Context(), "wide", client.TopicSpec{Partitions: partitions})
		noError(t, err)
		q := kmsg.NewPtrFetchRequest()
		q.Version, q.MinBytes, q.MaxWaitMillis, q.Topics = 11, 1, 10_000, []kmsg.FetchRequestTopic{{Topic: "wide"}}
		for i := range int32(partitions) {
			p := kmsg.NewFetchRequestTopicPartition()
			p.Partition = i
			q.Topics[0].Partitions = append(q.Topics[0].Partitions, p)
		}
		for range 70 {
			noError(t, kafkatest.Dial(t, n, "tenant0").Send(q))
		}
		synctest.Wait()
		q.MaxWaitMillis = 0
		began := time.Now()
		a := kafkatest.Do[*kmsg.FetchResponse](kafkatest.Dial(t, n, "tenant0"), q)
		if code, took := a.Topics[0].Partitions[0].ErrorCode, time.Since(began); code != 0 || took > time.Second {
			t.Errorf("code %d after %v", code, took)
		}
	})
}

func TestDeadLettersKeepToTheStorageQuota(t *testing.T) {
	o := brokertest.Options{Policy: withQuota(`{topics: dead, storage: 100KiB}`)}
	withAllPorts(t, o, func(t *testing.T, n *brokertest.Node) {
		c, ctx := clientAt(t, n, "other"), t.Context()
		fillTopic(t, c, "orders", 20, 10<<10)
		_, _, err := c.Groups().Create(ctx, "g", client.GroupSpec{Topics: []string{"orders"}, DeadLetter: "dead"},
			client.Earliest())
		noError(t, err)
		k, err := c.OpenConsumer(ctx, "g", client.ConsumeOptions{})
		noError(t, err)
		for range 20 {
			d, err := k.Next(ctx)
			noError(t, err)
			noError(t, d.Term(ctx, "wrong"))
		}
		g, err := c.Groups().Get(ctx, "g")
		noError(t, err)
		if bytes := n.StoredBytes("dead"); bytes > 120<<10 || g.Lag.Dead != 20 {
			t.Errorf("%d bytes of dead letters, and %d dead records", bytes, g.Lag.Dead)
		}
	})
}
