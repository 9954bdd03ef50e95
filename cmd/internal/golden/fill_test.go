package golden

import (
	"bytes"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/recordbatchtest"
)

// fullTopic has a record in each segment.
const fullTopic = "golden.full"

func smallBody(i int) []byte { return fmt.Appendf(nil, "body %085d", i) }

// numbered returns the command that publishes record i of fullTopic.
func (s *site) numbered(i int) []byte {
	found, _ := s.Replica.View().Topic(fullTopic)
	return state.AppendPublish(nil, &producerstate.Publish{Producer: [16]byte{1},
		Principal: "spiffe://test.example/client/golden",
		Batches: []producerstate.PublishBatch{{Partition: found.Partitions[0], Sequence: uint64(i),
			Info:    batch.Info{Count: 1},
			Records: batch.AppendRecord(nil, &batch.Record{Body: smallBody(i)})}}})
}

func (s *site) do(cmd []byte) apply.Result {
	s.t.Helper()
	r, _, err := s.Replica.ProposeAndWait(s.t.Context(), cmd)
	if err != nil || !r.Status.Done() {
		s.t.Fatalf("%+v, %v", r, err)
	}
	return r
}

// takesMore: the node knows the earlier producers, and takes new records.
func (s *site) takesMore() {
	found, _ := s.Replica.View().Topic(fullTopic)
	end := s.Log.NextOffset(found.Partitions[0])
	for at, want := range []apply.Status{apply.StatusDuplicate, apply.StatusOK} {
		offset := end - 1 + topic.Offset(at)
		if r := s.do(s.numbered(int(offset))); r.Status != want || r.Offset != offset {
			s.t.Errorf("record %d: %+v, want %v", offset, r, want)
		}
	}
}

// fill uses every feature, under names that begin with prefix.
func (s *site) fill(prefix string) {
	ctx, topics := s.t.Context(), s.c.Topics()
	fields := prefix + ".fields"
	trimmed := prefix + ".trimmed"
	table := prefix + ".table"
	for _, r := range []client.Record{
		{Key: []byte("k"), Body: []byte("everything"), TTL: 1000 * time.Hour, EventTime: time.UnixMilli(1_234_567_890_123),
			Headers: client.Headers{{Name: "b", Value: []byte("text")}, {Name: "a", Value: []byte{0, 0xff}}, {Name: "b"},
				{Name: "empty", Value: []byte{}}}},
		{Key: []byte("tombstone")},
		{Key: []byte{}, Body: []byte{}},
		{Key: bytes.Repeat([]byte("long"), 8<<10), Body: []byte{0xc1, 0}},
		{Body: bytes.Repeat([]byte("compressed "), 1_000)},
	} {
		must(s.c.Publish(ctx, fields, r))
	}

	must(topics.Create(ctx, trimmed, client.TopicSpec{MaxRecords: 2, MaxBytes: 1 << 30, MaxAge: 1000 * time.Hour}))
	must(topics.Create(ctx, table, client.TopicSpec{Compact: true, MinAge: time.Second, TombstoneAge: 48 * time.Hour}))
	for i := range 4 { // each is one command for three partitions
		must(s.c.PublishAtomic(ctx,
			client.AtomicRecord{Topic: trimmed, Record: client.Record{Body: smallBody(i)}},
			client.AtomicRecord{Topic: prefix + ".deleted", Record: client.Record{Body: smallBody(i)}},
			client.AtomicRecord{Topic: table, Record: client.Record{Key: []byte("same"), Body: smallBody(i)}},
			client.AtomicRecord{Topic: table, Record: client.Record{Key: fmt.Append(nil, i), Body: smallBody(i)}}))
	}
	must(s.c.Publish(ctx, table, client.Record{Key: []byte("1")}))
	var rows []client.AtomicRecord // one compressed batch, which compaction must compress again
	for i := range 12 {
		rows = append(rows, client.AtomicRecord{Topic: table, Record: client.Record{Key: fmt.Append(nil, "row", i/2),
			Body: bytes.Repeat(smallBody(i), 10)}})
	}
	must(s.c.PublishAtomic(ctx, rows...))
	must(topics.Alter(ctx, trimmed, client.TopicSpec{Partitions: 2}))
	check(topics.Delete(ctx, prefix+".deleted"))

	s.consume(prefix+".parks", client.GroupSpec{Topics: []string{fields}, MaxDeliver: 5, MaxInFlight: 100})
	s.consume(prefix+".copies", client.GroupSpec{Topics: []string{fields}, DeadLetter: prefix + ".dead"})
	_, err := s.c.Groups().Create(ctx, prefix+".paused", client.GroupSpec{Topics: []string{table},
		Order: client.OrderKey, Filters: []client.HeaderFilter{{Name: "a", Value: []byte{0, 0xff}}}}, client.Latest())
	check(err)
	must(s.c.Groups().Pause(ctx, prefix+".paused"))

	for _, delay := range []time.Duration{0, 1000 * time.Hour} {
		must(s.c.Schedule(ctx, prefix+".later", client.Record{Body: fmt.Append(nil, delay)}, client.Delay(delay)))
	}
	s.useKafka(prefix)
	s.useKafkaCodecs(prefix)
	s.do(state.Encode(&certstate.CreateToken{Token: certstate.Token{Hash: enrolmentToken().Hash(),
		Principal: "spiffe://test.example/client/new", ExpiresMs: readAt.Add(time.Hour).UnixMilli()}}))
	s.do(state.Encode(&certstate.Revoke{By: "golden",
		Entry: certstate.Revocation{Kind: protocol.RevokeIdentity, Value: "spiffe://td/client/" + prefix, Reason: "lost"}}))
	s.do(state.Encode(&memberstate.RemoveMember{Node: prefix}))
	time.Sleep(2 * time.Second) // until the first scheduled record is published
}

// useKafka commits one transaction, aborts another, and commits an offset.
func (s *site) useKafka(prefix string) {
	name := prefix + ".transactions"
	must(s.c.Topics().Create(s.t.Context(), name, client.TopicSpec{}))
	p := &kafkatest.Transactional{Client: kafkatest.Dial(s.t, s.Node, "golden"), ID: prefix}
	defer p.Conn.Close()
	codes := [...]int16{p.Init(), p.Produce(name, "aborted"), p.End(false), p.Produce(name, "committed"), p.End(true),
		kafkatest.Do[*kmsg.OffsetCommitResponse](p.Client, commitOffset(prefix+".kafka", name)).
			Topics[0].Partitions[0].ErrorCode}
	if codes != [len(codes)]int16{} {
		s.t.Fatalf("Kafka's error codes are %v", codes)
	}
}

// kafkaCodecs are those whose batches are stored as their producer has compressed them.
var kafkaCodecs = []string{"gzip", "snappy", "lz4", "zstd"}

// useKafkaCodecs produces a batch in each codec.
func (s *site) useKafkaCodecs(prefix string) {
	name := prefix + ".codecs"
	must(s.c.Topics().Create(s.t.Context(), name, client.TopicSpec{}))
	k := kafkatest.Dial(s.t, s.Node, "golden")
	defer k.Conn.Close()

	for _, codec := range kafkaCodecs {
		way := recordbatchtest.Compressions[codec]
		header := kmsg.RecordBatch{Attributes: way.Codec, FirstTimestamp: 1_234_567_890_123, ProducerID: -1,
			ProducerEpoch: -1, FirstSequence: -1}
		raw := recordbatchtest.Encode(header, way.Compress,
			kmsg.Record{Key: []byte(codec), Value: bytes.Repeat([]byte("compressed "), 500)},
			kmsg.Record{Key: []byte("tombstone"), TimestampDelta64: 7, Headers: []kmsg.Header{{Key: "a", Value: []byte{1}}}})

		answer := kafkatest.Do[*kmsg.ProduceResponse](k, &kmsg.ProduceRequest{Version: 9, Acks: -1,
			Topics: []kmsg.ProduceRequestTopic{{Topic: name, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: raw}}}}})
		if code := answer.Topics[0].Partitions[0].ErrorCode; code != 0 {
			s.t.Fatalf("%s: Kafka's error code is %d", codec, code)
		}
	}
}

func commitOffset(group, name string) *kmsg.OffsetCommitRequest {
	return &kmsg.OffsetCommitRequest{Version: 8, Group: group, Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
		{Topic: name, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 1, Metadata: new("note")}}}}}
}

// consume leaves a group with a dead record, one that waits for its redelivery, and acknowledged ones above it.
func (s *site) consume(name string, spec client.GroupSpec) {
	ctx := s.t.Context()
	spec.AckWait, spec.Backoff = time.Minute, []time.Duration{time.Hour}
	_, err := s.c.Groups().Create(ctx, name, spec, client.Earliest())
	check(err)
	k := must(s.c.OpenConsumer(ctx, name, client.ConsumeOptions{}))
	defer k.Close()
	check(must(k.Next(ctx)).Term(ctx, "unwanted"))
	must(k.Next(ctx)).Nack()
	for range 3 {
		check(must(k.Next(ctx)).AckSync(ctx))
	}
}

// checkFeatures makes sure of what a client cannot see.
func (s *site) checkFeatures() {
	var merged, compressed, compacted, repacked bool
	var kafkaBatches int
	for _, status := range s.Log.Status() {
		merged = merged || status.First < status.Last
	}

	for p := range s.Replica.View().Partitions() {
		var b batch.Batch
		for at := p.Low; at < p.Next; at = b.End() {
			data, _, _, err := s.Log.Read(p.ID, at, 1, nil)
			must(batch.Parse(must(data, err), &b))
			compressed, compacted = compressed || batch.IsCompressed(b.Records), compacted || int(b.Len()) < int(b.Count)
			repacked = repacked || !bytes.Equal(batch.Canonical(b.Raw), b.Raw)
			if batch.IsKafka(b.Records) {
				kafkaBatches++
			}
		}
	}

	if !merged || !compressed || !compacted || !repacked {
		s.t.Fatalf("merged %v, compressed %v, compacted %v, repacked %v", merged, compressed, compacted, repacked)
	}
	if kafkaBatches != len(kafkaCodecs) {
		s.t.Fatalf("%d batches have kept their Kafka codec, want %d", kafkaBatches, len(kafkaCodecs))
	}
}
