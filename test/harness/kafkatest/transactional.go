package kafkatest

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/test/harness/recordbatchtest"
)

// Transactional is a transactional producer that writes to partition 0 of topics. Its methods return Kafka's error
// code, and repeat nothing. A copy is a second instance with the same epoch.
type Transactional struct {
	*Client
	ID        string
	Old       bool  // it does not have KIP-890
	TimeoutMs int32 // 0 = a minute
	Producer  int64 // 0 = none
	Epoch     int16
	Sequences map[string]int32 // by topic
}

func (t *Transactional) version(old, current int16) int16 {
	if t.Old {
		return old
	}
	return current
}

// Init asks for a new epoch, and names the current one if there is one.
func (t *Transactional) Init() int16 {
	q := kmsg.NewPtrInitProducerIDRequest()
	q.Version = t.version(3, 5)
	q.TransactionalID = &t.ID
	q.TransactionTimeoutMillis = 60_000
	if t.TimeoutMs != 0 {
		q.TransactionTimeoutMillis = t.TimeoutMs
	}
	if t.Producer != 0 {
		q.ProducerID = t.Producer
		q.ProducerEpoch = t.Epoch
	}

	a := Do[*kmsg.InitProducerIDResponse](t.Client, q)
	if a.ErrorCode == 0 {
		t.Producer = a.ProducerID
		t.Epoch = a.ProducerEpoch
		t.Sequences = map[string]int32{}
	}
	return a.ErrorCode
}

// Add adds a topic to the transaction. Only an old producer needs it.
func (t *Transactional) Add(topic string) int16 {
	return Do[*kmsg.AddPartitionsToTxnResponse](t.Client, &kmsg.AddPartitionsToTxnRequest{Version: 1,
		TransactionalID: t.ID, ProducerID: t.Producer, ProducerEpoch: t.Epoch,
		Topics: []kmsg.AddPartitionsToTxnRequestTopic{{Topic: topic, Partitions: []int32{0}}},
	}).Topics[0].Partitions[0].ErrorCode
}

// Produce writes one batch. Each value is also the key of its record.
func (t *Transactional) Produce(topic string, values ...string) int16 {
	var records []kmsg.Record
	for _, v := range values {
		records = append(records, kmsg.Record{Key: []byte(v), Value: []byte(v)})
	}
	return t.ProduceRecords(topic, records...)
}

// ProduceRecords writes one batch.
func (t *Transactional) ProduceRecords(topic string, records ...kmsg.Record) int16 {
	const transactional = 0x10
	raw := recordbatchtest.Encode(kmsg.RecordBatch{Attributes: transactional, ProducerID: t.Producer,
		ProducerEpoch: t.Epoch, FirstSequence: t.Sequences[topic]}, nil, records...)
	code := Do[*kmsg.ProduceResponse](t.Client, &kmsg.ProduceRequest{Version: t.version(11, 12), Acks: -1,
		TransactionID: &t.ID, Topics: []kmsg.ProduceRequestTopic{
			{Topic: topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: raw}}}},
	}).Topics[0].Partitions[0].ErrorCode
	if code == 0 {
		t.Sequences[topic] += int32(len(records))
	}
	return code
}

// End commits or aborts.
func (t *Transactional) End(commit bool) int16 {
	a := Do[*kmsg.EndTxnResponse](t.Client, &kmsg.EndTxnRequest{Version: t.version(1, 5), TransactionalID: t.ID,
		ProducerID: t.Producer, ProducerEpoch: t.Epoch, Commit: commit})
	if a.ErrorCode == 0 && !t.Old {
		t.Producer = a.ProducerID
		t.Epoch = a.ProducerEpoch
		t.Sequences = map[string]int32{}
	}
	return a.ErrorCode
}
