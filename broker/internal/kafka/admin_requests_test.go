package kafka_test

import (
	"fmt"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func applied(n *brokertest.Node) uint64 {
	store, _, _ := n.Parts()
	return store.Replica.View().Applied()
}

// deleteRecords takes an offset for each partition, and returns the code and the first offset of each.
func (c console) deleteRecords(offsets ...int64) string {
	t := kmsg.DeleteRecordsRequestTopic{Topic: c.topic}
	for i, offset := range offsets {
		t.Partitions = append(t.Partitions, kmsg.DeleteRecordsRequestTopicPartition{Partition: int32(i), Offset: offset})
	}
	var got [][2]int64
	for _, p := range kafkatest.Do[*kmsg.DeleteRecordsResponse](c.k, &kmsg.DeleteRecordsRequest{Version: 2,
		Topics: []kmsg.DeleteRecordsRequestTopic{t}}).Topics[0].Partitions {
		got = append(got, [2]int64{int64(p.ErrorCode), p.LowWatermark})
	}
	return fmt.Sprint(got)
}

func TestDeleteRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := brokertest.Start(t, brokertest.Options{AllPorts: true, Memory: true})
		c, native := console{k: kafkatest.Dial(t, n, "a"), topic: "orders"}, n.Cluster.Native("a")
		c.create(1, 1, "")
		record := client.AtomicRecord{Topic: "orders", Record: client.Record{Key: []byte("k"), Body: []byte("v")}}
		if _, err := native.PublishAtomic(t.Context(), slices.Repeat([]client.AtomicRecord{record}, 10)...); err != nil {
			t.Fatal(err)
		}
		c.grow(2)
		want := func(want string, entries uint64, offsets ...int64) {
			t.Helper()
			before := applied(n)
			if got := c.deleteRecords(offsets...); got != want || applied(n)-before != entries {
				t.Errorf("below %v: %s with %d entries, want %s with %d", offsets, got, applied(n)-before, want, entries)
			}
		}
		want("[[0 4] [1 -1] [3 -1]]", 1, 4, 1, 0)
		want("[[0 4] [0 0]]", 0, 2, -1)
		want("[[1 -1] [1 -1]]", 0, 11, -2)
		var read []int64
		err := native.SubscribeFunc(t.Context(), client.SubscribeOptions{Topics: []string{"orders"},
			From: client.Earliest(), StopAtEnd: true},
			func(m *client.Message) error { read = append(read, int64(m.Offset)); return nil })
		if err != nil || fmt.Sprint(read) != "[4 5 6 7 8 9]" {
			t.Errorf("read %v, %v; want the rest of the batch", read, err)
		}
		c.alter("cleanup.policy=compact delete.retention.ms=5")
		want("[[44 -1]]", 0, -1)
		c.alter("cleanup.policy=compact,delete retention.ms=86400000")
		want("[[0 10]]", 1, -1)

		raw := n.Dial(t, "a")
		for code, m := range map[protocol.Code]*protocol.TopicPurge{
			protocol.CodeRecreated:  {Name: "orders", Incarnation: 1},
			protocol.CodeNotFound:   {Name: "orders", Below: []protocol.PurgeBelow{{Partition: 2}}},
			protocol.CodeOutOfRange: {Name: "orders", Below: []protocol.PurgeBelow{{Offset: 11}}},
		} {
			if got := brokertest.Code(raw.Request(m)); got != code {
				t.Errorf("%+v: %v, want %v", m, got, code)
			}
		}
	})
}

func TestManyTopicsAreOneEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		limits := session.DefaultLimits()
		limits.Partitions = 1000
		n := brokertest.Start(t, brokertest.Options{AllPorts: true, Memory: true, Limits: limits})
		k := kafkatest.Dial(t, n, "a")
		q := &kmsg.CreateTopicsRequest{Version: 7}
		for i := range 100 {
			q.Topics = append(q.Topics, kmsg.CreateTopicsRequestTopic{Topic: fmt.Sprint("t", i), NumPartitions: 1,
				ReplicationFactor: -1,
				Configs:           []kmsg.CreateTopicsRequestTopicConfig{{Name: "retention.ms", Value: new(strconv.Itoa(i + 1))}}})
		}
		before := applied(n)
		for i, a := range kafkatest.Do[*kmsg.CreateTopicsResponse](k, q).Topics {
			if got := (console{k: k, topic: a.Topic}).describe(); a.ErrorCode != 0 || a.TopicID == [16]byte{} ||
				got != fmt.Sprint("delete ", i+1) {
				t.Fatalf("%+v is described as %q", a, got)
			}
		}
		if entries := applied(n) - before; entries != 1 {
			t.Errorf("100 topics took %d entries", entries)
		}

		// A topic that meets a limit does not stop the others.
		q.Topics = q.Topics[:4]
		q.Topics[0].Topic, q.Topics[2].Topic, q.Topics[3].Topic = "first", "large", "last"
		q.Topics[2].NumPartitions = 2000
		var codes []int16
		for _, a := range kafkatest.Do[*kmsg.CreateTopicsResponse](k, q).Topics {
			codes = append(codes, a.ErrorCode)
		}
		if got := fmt.Sprint(codes); got != "[0 36 44 0]" || (console{k: k, topic: "last"}).describe() == "" {
			t.Errorf("new, existing, too large and new topic: %s", got)
		}
	})
}

func TestAuthorizedOperations(t *testing.T) {
	const document = `bindings:
  - {identity: spiffe://test.example/client/root, allow: [{verbs: [manage], topics: [">"]}]}
  - {identity: spiffe://test.example/client/writer, allow: [{verbs: [publish], topics: [orders]}]}
  - identity: spiffe://test.example/client/reader
    allow: [{verbs: [subscribe], topics: [orders]}, {verbs: [consume], topics: [orders], groups: [billing]}]
`

	names := func(bits int32) (list []string) {
		for op := range kmsg.ACLOperation(31) {
			if bits&(1<<op) != 0 {
				list = append(list, op.String())
			}
		}
		return list
	}

	synctest.Test(t, func(t *testing.T) {
		n := brokertest.Start(t, brokertest.Options{AllPorts: true, Memory: true, Policy: document})
		console{k: kafkatest.Dial(t, n, "root"), topic: "orders"}.create(1, 1, "")
		for who, want := range map[string]string{
			"root":   "[CREATE DELETE ALTER DESCRIBE DESCRIBE_CONFIGS ALTER_CONFIGS] []",
			"writer": "[WRITE DESCRIBE DESCRIBE_CONFIGS] []",
			"reader": "[READ DESCRIBE DESCRIBE_CONFIGS] [READ DESCRIBE]",
		} {
			k := kafkatest.Dial(t, n, who)
			m := kafkatest.Do[*kmsg.MetadataResponse](k, &kmsg.MetadataRequest{Version: 10,
				IncludeTopicAuthorizedOperations: true, IncludeClusterAuthorizedOperations: true})
			g := kafkatest.Do[*kmsg.DescribeGroupsResponse](k, &kmsg.DescribeGroupsRequest{Version: 5,
				Groups: []string{"billing"}, IncludeAuthorizedOperations: true})
			c := kafkatest.Do[*kmsg.DescribeClusterResponse](k, &kmsg.DescribeClusterRequest{
				IncludeClusterAuthorizedOperations: true})
			if got := fmt.Sprint(names(m.Topics[0].AuthorizedOperations), names(g.Groups[0].AuthorizedOperations)); got != want {
				t.Errorf("%s may %s, want %s", who, got, want)
			}

			if got := fmt.Sprint(names(m.AuthorizedOperations)); got != "[DESCRIBE DESCRIBE_CONFIGS IDEMPOTENT_WRITE]" ||
				c.ClusterAuthorizedOperations != m.AuthorizedOperations {
				t.Errorf("on the cluster, %s may %s and %s", who, got, names(c.ClusterAuthorizedOperations))
			}
		}
	})
}

func TestNothingToMoveOrElect(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		cluster := brokertest.StartCluster(t, brokertest.Options{AllPorts: true, Memory: true, Nodes: 3})
		k := kafkatest.Dial(t, cluster.Nodes["n1"], "a")
		console{k: k, topic: "orders"}.create(3, 3, "")
		var p kmsg.MetadataResponseTopicPartition
		for _, id := range []string{"n2", "n3"} {
			if err := admin.New(cluster.Native("a")).Cluster().TransferLeader(t.Context(), id); err != nil {
				t.Fatal(err)
			}
			p = kafkatest.Do[*kmsg.MetadataResponse](k, &kmsg.MetadataRequest{}).Topics[0].Partitions[0]
			if len(p.Replicas) != 3 || p.Replicas[0] != p.Leader {
				t.Errorf("the leader is not the preferred one: %+v", p)
			}
		}

		var codes []int16
		for _, a := range kafkatest.Do[*kmsg.ElectLeadersResponse](k, &kmsg.ElectLeadersRequest{Version: 2,
			Topics: []kmsg.ElectLeadersRequestTopic{{Topic: "orders", Partitions: []int32{0, 3}}}}).Topics[0].Partitions {
			codes = append(codes, a.ErrorCode)
		}

		for _, a := range kafkatest.Do[*kmsg.AlterPartitionAssignmentsResponse](k, &kmsg.AlterPartitionAssignmentsRequest{
			Topics: []kmsg.AlterPartitionAssignmentsRequestTopic{{Topic: "orders",
				Partitions: []kmsg.AlterPartitionAssignmentsRequestTopicPartition{{Replicas: p.Replicas},
					{Partition: 1, Replicas: []int32{7}}, {Partition: 2}, {Partition: 3}}}}}).Topics[0].Partitions {
			codes = append(codes, a.ErrorCode)
		}

		moving := kafkatest.Do[*kmsg.ListPartitionReassignmentsResponse](k, &kmsg.ListPartitionReassignmentsRequest{})
		if got := fmt.Sprint(codes); got != "[84 3 0 39 85 3]" || moving.ErrorCode != 0 || len(moving.Topics) > 0 {
			t.Errorf("codes %s, reassignments %+v", got, moving)
		}
	})
}
