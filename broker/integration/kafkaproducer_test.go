package integration

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	kafka "github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/recordbatchtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

func TestKafkaProducerAtTheLimitIsToldToRetry(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		n := brokertest.Start(t, brokertest.Options{Memory: true, AllPorts: true})
		_, _, err := n.Replica.ProposeAndWait(t.Context(),
			state.Encode(&memberstate.SetMemory{Node: "small", Bytes: 128 << 20}))
		if err != nil {
			t.Fatal(err)
		}
		n.Dial(t, "publisher").Publish("t", 0, "first") // The new limits apply from this entry on.

		// produce sends one batch of each producer in a range, and returns the answer to the last.
		produceOn := func(k *kafkatest.Client, first, last int64) kmsg.ProduceResponseTopicPartition {
			batches := kmsg.ProduceRequestTopic{Topic: "t"}
			for id := first; id <= last; id++ {
				raw := recordbatchtest.Encode(kmsg.RecordBatch{ProducerID: id}, nil, kmsg.Record{Value: []byte("v")})
				batches.Partitions = append(batches.Partitions, kmsg.ProduceRequestTopicPartition{Records: raw})
			}

			request := &kmsg.ProduceRequest{Version: 12, Acks: -1, Topics: []kmsg.ProduceRequestTopic{batches}}
			return kafkatest.Do[*kmsg.ProduceResponse](k, request).Topics[0].Partitions[last-first]
		}

		k := kafkatest.Dial(t, n, "publisher")
		produce := func(first, last int64) kmsg.ProduceResponseTopicPartition { return produceOn(k, first, last) }

		if code := produce(1, 4000).ErrorCode; code != kafka.NotEnoughReplicas {
			t.Fatalf("the last producer got the code %d, want %d", code, kafka.NotEnoughReplicas)
		}
		if counted(t, n, "waxwing_limit_reached_total", "kafka_producers") == 0 {
			t.Error("the refusal was not counted")
		}
		if offset := produce(1, 1).BaseOffset; offset != 1 {
			t.Errorf("a repeat of the first batch got the offset %d, want 1", offset)
		}

		// The limit is 7,812, and each of these producers counts twice.
		metrics := webtest.Dial(t, n, "admin")
		metrics.Do("GET", "/metrics", "").Want(200, `waxwing_limit_used_ratio{limit="kafka_producers"} 1`)
		status, err := admin.New(dial(t, n, "admin")).Cluster().Status(t.Context())
		if want := []string{"kafka_producers (100 %)"}; err != nil || !slices.Equal(status.NearLimits, want) {
			t.Errorf("the status has the limits %q, want %q; %v", status.NearLimits, want, err)
		}

		stored, _ := n.Replica.View().Topic("t")
		if got := n.Replica.View().NextOffset(stored.Partitions[0]); got != 1+1953 {
			t.Errorf("the topic has %d records, want one and 1953 of producers", got)
		}
		if code := produceOn(kafkatest.Dial(t, n, "neighbour"), 1, 1953).ErrorCode; code != 0 {
			t.Errorf("the neighbour got the code %d, want 0", code)
		}

		time.Sleep(5*time.Minute + 11*time.Second)
		metrics.Do("GET", "/metrics", "").Want(200, `waxwing_limit_used_ratio{limit="kafka_producers"} 0`)
		if code := produce(4000, 4000).ErrorCode; code != 0 {
			t.Errorf("the retry got the code %d, want 0", code)
		}
	})
}

func TestOldKafkaProducersKeepToTheHalfOfTheirIdentity(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		n := brokertest.Start(t, brokertest.Options{Memory: true, AllPorts: true})
		_, _, err := n.Replica.ProposeAndWait(t.Context(),
			state.Encode(&memberstate.SetMemory{Node: "small", Bytes: 128 << 20}))
		if err != nil {
			t.Fatal(err)
		}
		n.Dial(t, "publisher").Publish("t", 0, "first") // The new limits apply from this entry on.

		// produce sends one batch of each producer in a range, and returns the answer to the last.
		k := kafkatest.Dial(t, n, "publisher")
		produce := func(first, last int64, sequence int32) kmsg.ProduceResponseTopicPartition {
			batches := kmsg.ProduceRequestTopic{Topic: "t"}
			for id := first; id <= last; id++ {
				header := kmsg.RecordBatch{ProducerID: id, FirstSequence: sequence}
				raw := recordbatchtest.Encode(header, nil, kmsg.Record{Value: []byte("v")})
				batches.Partitions = append(batches.Partitions, kmsg.ProduceRequestTopicPartition{Records: raw})
			}

			request := &kmsg.ProduceRequest{Version: 12, Acks: -1, Topics: []kmsg.ProduceRequestTopic{batches}}
			return kafkatest.Do[*kmsg.ProduceResponse](k, request).Topics[0].Partitions[last-first]
		}

		// Producer 1 becomes old, and new producers then use the identity's half: 3,906, of which each takes two.
		produce(1, 1, 0)
		time.Sleep(5*time.Minute + 11*time.Second)
		if code := produce(2, 1954, 0).ErrorCode; code != 0 {
			t.Fatalf("the last new producer got the code %d, want 0", code)
		}

		if code := produce(1, 1, 1).ErrorCode; code != kafka.NotEnoughReplicas {
			t.Errorf("the old producer got the code %d, want %d", code, kafka.NotEnoughReplicas)
		}
		if got := produce(1, 1, 0); got.ErrorCode != 0 || got.BaseOffset != 1 {
			t.Errorf("its repeat got the code %d and the offset %d, want 0 and 1", got.ErrorCode, got.BaseOffset)
		}
		if code := produce(2, 2, 1).ErrorCode; code != 0 {
			t.Errorf("a recent producer got the code %d, want 0", code)
		}

		time.Sleep(5*time.Minute + 11*time.Second)
		if code := produce(1, 1, 1).ErrorCode; code != 0 {
			t.Errorf("the retry of the old producer got the code %d, want 0", code)
		}
	})
}
