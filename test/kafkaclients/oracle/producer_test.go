package oracle

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/test/harness/recordbatchtest"
)

// startMs is what the times of records count from. Kafka would delete old ones.
var startMs = time.Now().UnixMilli()

// producer is an actor. Before its init it is not idempotent.
type producer struct {
	transaction *transaction // or nil
	now, before epoch
	last        map[string]func() // by verb: sends the request again
}

// transaction is a transactional id.
type transaction struct {
	id        string
	described kmsg.DescribeTransactionsResponseTransactionState // after the last step of one of its producers
	epoch     int16                                             // the last that a producer has got
	written   map[string]bool                                   // the partitions with its records
}

type epoch struct {
	id        int64
	number    int16
	sequences map[string]int32 // by partition: the next
	refused   map[string]bool  // by partition: the last batch
}

// producer returns the actor of a step, and the epoch that it uses.
func (s *side) producer(st step) (*producer, epoch) {
	p := s.producers[st.actor]
	if p == nil {
		none := epoch{-1, -1, map[string]int32{}, map[string]bool{}}
		p = &producer{now: none, before: none, last: map[string]func(){}}
		s.producers[st.actor] = p
	}

	e := p.now
	if st.has("stale") && p.before.id >= 0 {
		e = p.before
	} else if st.has("stranger") {
		e.id ^= 1 << 40
	}
	return p, e
}

// adopt gives a producer an epoch. The brokers need not choose the same numbers, only new ones at the same steps.
func (s *side) adopt(p *producer, id int64, number int16) {
	for _, key := range []string{fmt.Sprint(id), fmt.Sprint(id, "/", number)} {
		s.aliases[key] = cmp.Or(s.aliases[key], fmt.Sprint("#", len(s.aliases)))
	}
	if p.transaction != nil {
		p.transaction.epoch = number
	}
	if id != p.now.id || number != p.now.number {
		p.before, p.now = p.now, epoch{id, number, map[string]int32{}, map[string]bool{}}
	}
}

// do sends a request that "repeat" can send again. done sees the answer before it is noted.
func (s *side) do(p *producer, verb string, q kmsg.Request, done func(kmsg.Response)) {
	p.last[verb] = func() {
		a := s.send(q)
		if done != nil {
			done(a)
		}
		s.note("", a)
		if p.transaction != nil {
			s.follow(p.transaction)
		}
	}
	p.last[verb]()
}

// follow notes what a step has done to a transaction. A difference then shows at once, and not many steps later.
func (s *side) follow(t *transaction) {
	before := t.described
	s.awaitMarkers(t)
	s.meets(before.State, true)
	s.answer["transaction"] = t.described.State
	if before.State != "Ongoing" || t.described.State == "Ongoing" {
		return
	}

	for _, topic := range before.Topics {
		for _, p := range topic.Partitions {
			s.meets("a partition without records", topic.Topic == s.prefix+"t" && !t.written[fmt.Sprint(topic.Topic, p)])
		}
	}

	for p := range int32(2) {
		s.note(fmt.Sprint("end", p), s.send(s.listRequest(step{topic: s.prefix + "t", partition: p})))
	}
	clear(t.written)
}

func (s *side) repeat(st step) {
	p, _ := s.producer(st)
	for verb := range st.options {
		if again := p.last[verb]; again != nil {
			again()
		}
	}
}

func (s *side) init(st step) {
	p, e := s.producer(st)
	if st.has("id") {
		id := s.prefix + st.options["id"]
		p.transaction = cmp.Or(s.transactions[id], &transaction{id: id, written: map[string]bool{}})
		s.transactions[id] = p.transaction
	}

	q := kmsg.NewPtrInitProducerIDRequest()
	if p.transaction != nil {
		q.TransactionalID, q.TransactionTimeoutMillis = &p.transaction.id, int32(st.number("timeout", 600_000))
	}
	if st.has("resume") {
		q.ProducerID, q.ProducerEpoch = e.id, e.number
	}

	s.do(p, st.verb, q, func(r kmsg.Response) {
		s.meets("fenced", p.transaction != nil && st.has("resume") && e.number != p.transaction.epoch)
		if a := r.(*kmsg.InitProducerIDResponse); a.ErrorCode == 0 {
			s.adopt(p, a.ProducerID, a.ProducerEpoch)
		}
	})
}

// bump begins a new epoch without asking, as idempotent producers do.
func (s *side) bump(st step) {
	p, e := s.producer(st)
	s.adopt(p, e.id, e.number+1)
}

var codecs = map[string]kgo.CompressionCodec{"gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(),
	"lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression()}

func (s *side) produce(st step) {
	p, e := s.producer(st)
	partition, records := fmt.Sprint(st.topic, st.partition), s.newRecords(st)
	b := kmsg.RecordBatch{PartitionLeaderEpoch: -1, ProducerID: e.id, ProducerEpoch: e.number, FirstSequence: -1,
		FirstTimestamp: startMs + int64(st.number("time", s.records)), Attributes: int16(st.number("attributes", 0))}
	b.MaxTimestamp = b.FirstTimestamp
	if e.id >= 0 {
		b.FirstSequence = int32(st.number("sequence", max(int(e.sequences[partition])+st.number("skip", 0), 0)))
	}

	q := &kmsg.ProduceRequest{Acks: int16(st.number("acks", -1)), TimeoutMillis: 60_000}
	if p.transaction != nil && !st.has("outside") {
		q.TransactionID, b.Attributes = &p.transaction.id, b.Attributes|0x10
	}

	q.Topics = []kmsg.ProduceRequestTopic{{Topic: st.topic, Partitions: []kmsg.ProduceRequestTopicPartition{
		{Partition: st.partition, Records: s.encode(st, b, records)}}}}
	producer := fmt.Sprintln(partition, e.id)
	batch := fmt.Sprintln(producer, e.number, b.FirstSequence, len(records))
	s.do(p, st.verb, q, func(a kmsg.Response) {
		s.meets("unknown", !s.stored[producer])
		s.meets("repeats", s.stored[batch])
		s.meets("follows a refusal", e.refused[partition])
		s.meets("in sequence", b.FirstSequence == e.sequences[partition])
		e.refused[partition] = a.(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode != 0
		s.meets("refused", e.refused[partition])
		if e.refused[partition] || s.stored[batch] {
			return
		}

		s.stored[producer], s.stored[batch] = true, true
		e.sequences[partition] = (b.FirstSequence + int32(len(records))) & math.MaxInt32
		if p.transaction != nil {
			p.transaction.written[partition] = true
		}
	})
}

// newRecords numbers the records of a sequence: r1, r2, ...
func (s *side) newRecords(st step) (records []kmsg.Record) {
	for range st.number("count", 1) {
		s.records++
		r := kmsg.Record{Key: []byte("k"), Value: fmt.Append(nil, "r", s.records, strings.Repeat(".", st.number("pad", 0)))}
		switch st.options["shape"] {
		case "null":
			r = kmsg.Record{Headers: []kmsg.Header{{Key: "h"}}}
		case "empty":
			r = kmsg.Record{Key: []byte{}, Value: []byte{}, Headers: []kmsg.Header{{Key: "h", Value: []byte{}}}}
		case "headers":
			r.Headers = []kmsg.Header{{Key: "h", Value: []byte("1")}, {Key: "", Value: []byte{0xff}}, {Key: "h"}}
		case "reserved":
			r.Headers = []kmsg.Header{{Key: "waxwing-mine"}}
		}

		records = append(records, r)
	}
	return records
}

func (s *side) encode(st step, b kmsg.RecordBatch, records []kmsg.Record) []byte {
	var compress func([]byte) []byte
	if codec, ok := codecs[st.options["codec"]]; ok {
		compressor, err := kgo.DefaultCompressor(codec)
		must(s.t, err)
		_, kind := compressor.Compress(new(bytes.Buffer), []byte("any"))
		b.Attributes |= int16(kind)
		compress = func(plain []byte) []byte {
			packed, _ := compressor.Compress(new(bytes.Buffer), plain)
			return packed
		}
	}

	raw := recordbatchtest.Encode(b, compress, records...)
	switch st.options["damage"] {
	case "checksum":
		raw[len(raw)-1]++
	case "short":
		raw = raw[:len(raw)-1]
	case "twice":
		raw = append(raw, raw...)
	}

	return raw
}

// transact sends a request with the fields that name a transaction.
func (s *side) transact(st step, key kmsg.Key, done func(kmsg.Response), format string, args ...any) {
	p, e := s.producer(st)
	q := s.request(key, `'TransactionalID':%q, 'ProducerID':%d, 'ProducerEpoch':%d, %s`,
		cmp.Or(p.transaction, &transaction{id: "$unknown"}).id, e.id, e.number, fmt.Sprintf(format, args...))
	if key == kmsg.EndTxn {
		st.verb = "end"
	}
	s.do(p, st.verb, q, done)
}

// add does nothing with KIP-890, and neither does addGroup.
func (s *side) add(st step) {
	if s.version < versionKIP890 {
		s.transact(st, kmsg.AddPartitionsToTxn, nil, `'Topics':[{'Topic':%q, 'Partitions':[%d, %d]}]`, st.topic,
			st.partition, st.number("and", int(st.partition)))
	}
}

func (s *side) addGroup(st step) {
	if s.version < versionKIP890 {
		s.transact(st, kmsg.AddOffsetsToTxn, nil, `'Group':'$g'`)
	}
}

// stage sends an offset in a transaction.
func (s *side) stage(st step) {
	s.transact(st, kmsg.TxnOffsetCommit, nil, "%s", s.commitFields(s.members[st.options["member"]], st))
}

func (s *side) end(st step) {
	p, _ := s.producer(st)
	s.transact(st, kmsg.EndTxn, func(r kmsg.Response) {
		if a := r.(*kmsg.EndTxnResponse); a.ErrorCode == 0 && s.version >= versionKIP890 {
			s.adopt(p, a.ProducerID, a.ProducerEpoch)
		}
	}, `'Commit':%t`, st.verb == "commit")
}

// expire waits until the broker has ended the transaction.
func (s *side) expire(st step) {
	p, _ := s.producer(st)
	s.until("the transaction has timed out", func() bool {
		s.awaitMarkers(p.transaction)
		return p.transaction.described.State != "Ongoing"
	})
}

func (s *side) describeTransaction(st step) {
	p, _ := s.producer(st)
	s.meets(p.transaction.described.State, true)
	s.ask(&kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{p.transaction.id}})
}
