package integration

import (
	"bytes"
	"compress/gzip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/recordbatchtest"
)

// produceGzip produces one compressed batch: a record with the value first, and 49 with the value "succeeds".
func produceGzip(t *testing.T, k *kafkatest.Client, topic, first string) {
	records := slices.Repeat([]kmsg.Record{{Value: []byte("succeeds")}}, 50)
	records[0].Value = []byte(first)

	header := kmsg.RecordBatch{ProducerID: -1, Attributes: 1, FirstTimestamp: time.Now().UnixMilli()}
	raw := recordbatchtest.Encode(header, func(plain []byte) []byte {
		var out bytes.Buffer
		w := gzip.NewWriter(&out)
		_, _ = w.Write(plain)
		_ = w.Close()
		return out.Bytes()
	}, records...)

	answer := kafkatest.Do[kmsg.Response](k, &kmsg.ProduceRequest{Version: 3, Acks: -1, Topics: []kmsg.ProduceRequestTopic{
		{Topic: topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: raw}}}}})
	if codes := kafkaCodes(answer); codes != nil {
		t.Fatalf("the batch gets the codes %v", codes)
	}
}

// fetchesGzip reports whether the first batch of a topic is fetched in gzip.
func fetchesGzip(t *testing.T, k *kafkatest.Client, topic string) bool {
	partitions := []kmsg.FetchRequestTopicPartition{{PartitionMaxBytes: 1 << 20}}
	answer := kafkatest.Do[*kmsg.FetchResponse](k, &kmsg.FetchRequest{Version: 4, MaxBytes: 1 << 20,
		Topics: []kmsg.FetchRequestTopic{{Topic: topic, Partitions: partitions}}})

	var first kmsg.RecordBatch
	if err := first.ReadFrom(answer.Topics[0].Partitions[0].RecordBatches); err != nil {
		t.Fatal(err)
	}
	return first.Attributes&7 == 1
}

// Until the upgrade is finalized, a node may go back to a release that cannot read Kafka's encoding.
func TestProducersCodecIsStoredFromClusterVersion4(t *testing.T) {
	for _, version := range []format.ClusterVersion{3, 4} {
		withQueue(t, version, func(q queueTest) {
			k := kafkatest.Dial(q.T, q.cluster.AwaitLeader(), "admin")
			produceGzip(q.T, k, "secret", "first")
			if got := fetchesGzip(q.T, k, "secret"); got != (version == 4) {
				q.Errorf("at cluster version %d, gzip is %v", version, got)
			}
		})
	}
}

func TestCompressedBatchHidesItsFinishedJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := startLimitedQueue(t, client.TopicSpec{}, "")
		k := kafkaWorker{q, kafkatest.Dial(t, q.node, "admin")}
		produceGzip(t, k.conn, "jobs", "dies")
		if !fetchesGzip(t, k.conn, "jobs") {
			t.Error("unfinished jobs are not fetched as they were produced")
		}

		q.work(50)
		k.commit(0)
		k.wantFetched(0)
	})
}
