package kafka_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/recordbatchtest"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func values(n, bytes int) []kmsg.Record {
	records := make([]kmsg.Record, n)
	for i := range records {
		records[i].Value = make([]byte, bytes)
	}
	return records
}

// plain makes a batch without a producer.
func plain(records ...kmsg.Record) []byte { return numbered(-1, -1, records...) }

func numbered(producer int64, sequence int32, records ...kmsg.Record) []byte {
	return recordbatchtest.Encode(kmsg.RecordBatch{ProducerID: producer, FirstSequence: sequence}, nil, records...)
}

func produceRequest(name string, raw []byte) *kmsg.ProduceRequest {
	return &kmsg.ProduceRequest{Version: 11, Acks: -1, Topics: []kmsg.ProduceRequestTopic{
		{Topic: name, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: raw}}}}}
}

func produce(k *kafkatest.Client, name string, raw []byte) kmsg.ProduceResponseTopicPartition {
	return kafkatest.Do[*kmsg.ProduceResponse](k, produceRequest(name, raw)).Topics[0].Partitions[0]
}

// fetchRequest reads partition 0 of each topic, and does not wait.
func fetchRequest(offset int64, partitionBytes int32, names ...string) *kmsg.FetchRequest {
	q := kmsg.NewPtrFetchRequest()
	q.Version = 12
	for _, name := range names {
		p := kmsg.NewFetchRequestTopicPartition()
		p.FetchOffset, p.PartitionMaxBytes = offset, partitionBytes
		q.Topics = append(q.Topics, kmsg.FetchRequestTopic{Topic: name, Partitions: []kmsg.FetchRequestTopicPartition{p}})
	}
	return q
}

// part is what a Fetch returns for one partition.
type part struct {
	kmsg.FetchResponseTopicPartition
	records []recordbatchtest.Record
	next    int64
}

func partsOf(t testing.TB, a kmsg.Response) (parts []part) {
	t.Helper()
	for _, topic := range a.(*kmsg.FetchResponse).Topics {
		records, next := recordbatchtest.Decode(t, topic.Partitions[0].RecordBatches)
		parts = append(parts, part{topic.Partitions[0], records, next})
	}
	return parts
}

func fetch(t testing.TB, k *kafkatest.Client, name string, offset int64) part {
	t.Helper()
	return partsOf(t, kafkatest.Do[*kmsg.FetchResponse](k, fetchRequest(offset, 8<<20, name)))[0]
}
