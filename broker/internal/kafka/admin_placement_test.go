package kafka_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func (c console) partitions() []kmsg.MetadataResponseTopicPartition {
	return kafkatest.Do[*kmsg.MetadataResponse](c.k, &kmsg.MetadataRequest{Version: 9,
		Topics: []kmsg.MetadataRequestTopic{{Topic: &c.topic}}}).Topics[0].Partitions
}

func (c console) createAssigned(replicas ...[]int32) int16 {
	t := kmsg.CreateTopicsRequestTopic{Topic: c.topic, NumPartitions: -1, ReplicationFactor: -1}
	for i, list := range replicas {
		t.ReplicaAssignment = append(t.ReplicaAssignment,
			kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: int32(i), Replicas: list})
	}
	return kafkatest.Do[*kmsg.CreateTopicsResponse](c.k,
		&kmsg.CreateTopicsRequest{Version: 7, Topics: []kmsg.CreateTopicsRequestTopic{t}}).Topics[0].ErrorCode
}

func TestReplicasReadBack(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		cluster := brokertest.StartCluster(t, brokertest.Options{Nodes: 3, AllPorts: true, Memory: true})
		time.Sleep(time.Minute) // in the bubble; the nodes have registered their addresses
		c := console{k: kafkatest.Dial(t, cluster.Nodes["n1"], "a"), topic: "factor"}
		c.create(2, 1, "segment.ms=5")
		c.replace("")
		c.grow(3)
		for _, p := range c.partitions() {
			if leader := fmt.Sprint([]int32{p.Leader}); fmt.Sprint(p.Replicas) != leader || fmt.Sprint(p.ISR) != leader {
				t.Errorf("with one replica: %+v", p)
			}
		}
		if all := c.configs(true); !strings.Contains(all, "min.insync.replicas=1") || c.configs(false) != "" {
			t.Errorf("with one replica: %s", all)
		}

		base := c.partitions()[0].Leader / 16 * 16 // the ids of the brokers are base + 1, 2 and 3
		c.topic = "assigned"
		ids := func(numbers ...int32) []int32 {
			for i := range numbers {
				numbers[i] += base
			}
			return numbers
		}
		want := func(got, code int16, replicas string) {
			t.Helper()
			var all []byte
			for _, p := range c.partitions() {
				if p.Leader != p.Replicas[0] {
					t.Errorf("the preferred replica does not lead: %+v", p)
				}
				for i := range p.Replicas {
					p.Replicas[i] -= base
				}
				all = fmt.Append(all, p.Replicas)
			}
			if got != code || string(all) != replicas {
				t.Errorf("code %d, replicas %s; want %d, %s", got, all, code, replicas)
			}
		}
		want(c.createAssigned(ids(1, 2), ids(3)), api.InvalidReplicaAssignment, "")
		irregular := make([][]int32, 2000)
		for i := range irregular {
			irregular[i] = ids(1 + rand.Int32N(3))
		}
		want(c.createAssigned(irregular...), api.InvalidReplicaAssignment, "")
		want(c.createAssigned(ids(1, 2), ids(3, 1), ids(1, 2)), 0, "[1 2][3 1][1 2]")
		want(c.alter("segment.ms=5"), 0, "[1 2][3 1][1 2]")
		grow := kmsg.CreatePartitionsRequestTopic{Topic: c.topic, Count: 4,
			Assignment: []kmsg.CreatePartitionsRequestTopicAssignment{{Replicas: ids(2, 3)}}}
		want(kafkatest.Do[*kmsg.CreatePartitionsResponse](c.k,
			&kmsg.CreatePartitionsRequest{Topics: []kmsg.CreatePartitionsRequestTopic{grow}}).Topics[0].ErrorCode,
			0, "[1 2][3 1][1 2][2 3]")
		move := kmsg.AlterPartitionAssignmentsRequestTopic{Topic: c.topic,
			Partitions: []kmsg.AlterPartitionAssignmentsRequestTopicPartition{{Partition: 1, Replicas: ids(3, 2, 1)}}}
		want(kafkatest.Do[*kmsg.AlterPartitionAssignmentsResponse](c.k, &kmsg.AlterPartitionAssignmentsRequest{
			Topics: []kmsg.AlterPartitionAssignmentsRequestTopic{move}}).Topics[0].Partitions[0].ErrorCode,
			0, "[1 2][3 2 1][1 2][2 3]")
		if got := c.configs(false); got != "segment.ms=5" {
			t.Errorf("the configs have become %q", got)
		}
	})
}
