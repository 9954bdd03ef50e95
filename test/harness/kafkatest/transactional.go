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

func (p *Transactional) version(old, current int16) int16 {
	if p.Old {
		return old
	}
	return current
}

// Init asks for a new epoch, and names the current one if there is one.
func (p *Transactional) Init() int16 {
	q := kmsg.NewPtrInitProducerIDRequest()
	q.Version = p.version(3, 5)
	q.TransactionalID = &p.ID
	q.TransactionTimeoutMillis = 60_000
	if p.TimeoutMs != 0 {
		q.TransactionTimeoutMillis = p.TimeoutMs
	}
	if p.Producer != 0 {
		q.ProducerID = p.Producer
		q.ProducerEpoch = p.Epoch
	}
	a := Do[*kmsg.InitProducerIDResponse](p.Client, q)
	if a.ErrorCode == 0 {
		p.Producer = a.ProducerID
		p.Epoch = a.ProducerEpoch
		p.Sequences = map[string]int32{}
	}
	return a.ErrorCode
}

// Add adds a topic to the transaction. Only an old producer needs it.
func (p *Transactional) Add(topic string) int16 {
	return Do[*kmsg.AddPartitionsToTxnResponse](p.Client, &kmsg.AddPartitionsToTxnRequest{Version: 1,
		TransactionalID: p.ID, ProducerID: p.Producer, ProducerEpoch: p.Epoch,
		Topics: []kmsg.AddPartitionsToTxnRequestTopic{{Topic: topic, Partitions: []int32{0}}},
	}).Topics[0].Partitions[0].ErrorCode
}

// Produce writes one batch. Each value is also the key of its record.
func (p *Transactional) Produce(topic string, values ...string) int16 {
	var records []kmsg.Record
	for _, v := range values {
		records = append(records, kmsg.Record{Key: []byte(v), Value: []byte(v)})
	}
	return p.ProduceRecords(topic, records...)
}

// ProduceRecords writes one batch.
func (p *Transactional) ProduceRecords(topic string, records ...kmsg.Record) int16 {
	const transactional = 0x10
	raw := recordbatchtest.Encode(kmsg.RecordBatch{Attributes: transactional, ProducerID: p.Producer,
		ProducerEpoch: p.Epoch, FirstSequence: p.Sequences[topic]}, nil, records...)
	code := Do[*kmsg.ProduceResponse](p.Client, &kmsg.ProduceRequest{Version: p.version(11, 12), Acks: -1,
		TransactionID: &p.ID, Topics: []kmsg.ProduceRequestTopic{
			{Topic: topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: raw}}}},
	}).Topics[0].Partitions[0].ErrorCode
	if code == 0 {
		p.Sequences[topic] += int32(len(records))
	}
	return code
}

// End commits or aborts.
func (p *Transactional) End(commit bool) int16 {
	a := Do[*kmsg.EndTxnResponse](p.Client, &kmsg.EndTxnRequest{Version: p.version(1, 5), TransactionalID: p.ID,
		ProducerID: p.Producer, ProducerEpoch: p.Epoch, Commit: commit})
	if a.ErrorCode == 0 && !p.Old {
		p.Producer = a.ProducerID
		p.Epoch = a.ProducerEpoch
		p.Sequences = map[string]int32{}
	}
	return a.ErrorCode
}
