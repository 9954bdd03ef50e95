package kafka_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/recordbatchtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// scene is one node in a bubble, with a client of each protocol.
type scene struct {
	*brokertest.Cluster
	t      *testing.T
	kafka  *kafkatest.Client
	native *client.Client
}

func withScene(t *testing.T, o brokertest.Options, test func(*testing.T, *scene)) {
	synctest.Test(t, func(t *testing.T) {
		o.Memory, o.AllPorts = true, true
		c := brokertest.StartCluster(t, o)
		test(t, &scene{c, t, kafkatest.Dial(t, c.Nodes["n1"], "kafka"), c.Native("native")})
	})
}

func (s *scene) publish(name string, records ...client.Record) {
	s.t.Helper()
	set := s.native.NewPublishSet()
	for _, r := range records {
		set.Add(s.t.Context(), name, r)
	}
	must(s.t, set.Wait(s.t.Context()))
}

// poll sends a fetch that waits up to 10 s. The function returns its answer and how long that took.
func (s *scene) poll(minBytes int32, offset int64, names ...string) func() ([]part, time.Duration) {
	q, began := fetchRequest(offset, 1<<20, names...), time.Now()
	q.MinBytes, q.MaxWaitMillis = minBytes, 10_000
	must(s.t, s.kafka.Send(q))
	synctest.Wait()
	return func() ([]part, time.Duration) {
		a, err := s.kafka.Receive(q)
		if err != nil {
			return nil, 0
		}
		return partsOf(s.t, a), time.Since(began).Truncate(time.Second)
	}
}

func TestOneStoredFormat(t *testing.T) {
	suite.Need(t, suite.Check)
	withScene(t, brokertest.Options{}, func(t *testing.T, s *scene) {
		natives := []client.Record{
			{},
			{Key: []byte{}, Body: []byte{}, EventTime: time.UnixMilli(0)},
			{Key: []byte{0, 0xff}, EventTime: time.UnixMilli(1 << 50)},
			{Body: make([]byte, 8<<10), EventTime: time.UnixMilli(-5), Headers: client.Headers{
				{Name: "a", Value: []byte{0xff}}, {Name: "", Value: []byte{}}, {Name: "a"}}},
		}

		kafkas := []kmsg.Record{
			{TimestampDelta64: -1},
			{Key: []byte{}, Value: []byte{}},
			{Key: []byte{0, 0xff}, TimestampDelta64: 1 << 50},
			{Value: make([]byte, 8<<10), TimestampDelta64: -5, Headers: []kmsg.Header{
				{Key: "a", Value: []byte{0xff}}, {Key: "", Value: []byte{}}, {Key: "a"}}},
		}

		s.publish("t", natives...)
		produce(s.kafka, "t", plain(kafkas...))
		produce(s.kafka, "t", compressed(kafkas...))
		sub, err := s.native.Subscribe(t.Context(), client.SubscribeOptions{Topics: []string{"t"}, From: client.Earliest()})
		must(t, err)
		fetched := fetch(t, s.kafka, "t", 0).records

		for i := range 3 * len(natives) {
			m, err := sub.Next(t.Context())
			must(t, err)
			if len(m.Headers) == 0 {
				m.Headers = nil
			}
			if diff := cmp.Diff(natives[i%4], m.Record); diff != "" || strings.HasSuffix(m.Publisher, "/kafka") != (i >= 4) {
				t.Errorf("native client, record %d of %s: %s", i, m.Publisher, diff)
			}

			r := kafkas[i%4]
			want := recordbatchtest.Record{Offset: int64(i), TimeMs: r.TimestampDelta64, Key: r.Key, Value: r.Value,
				Headers: r.Headers}
			if i%4 == 0 {
				want.TimeMs, want.AppendTime = m.Time.UnixMilli(), true
			}
			if diff := cmp.Diff(want, fetched[i]); diff != "" {
				t.Errorf("Kafka client, record %d: %s", i, diff)
			}
		}
	})
}

func TestPublisherHeader(t *testing.T) {
	o := brokertest.Options{Change: func(o *node.Options) { o.Kafka.PublisherHeader = true }}
	withScene(t, o, func(t *testing.T, s *scene) {
		s.publish("t", client.Record{Headers: client.Headers{{Name: "a"}}})
		want := []kmsg.Header{{Key: "a"}, {Key: "waxwing-publisher", Value: []byte("spiffe://test.example/client/native")}}
		if diff := cmp.Diff(want, fetch(t, s.kafka, "t", 0).records[0].Headers); diff != "" {
			t.Error(diff)
		}
		if a := produce(s.kafka, "copy", plain(kmsg.Record{Headers: want})); a.ErrorCode != 0 {
			t.Fatalf("the fetched record is refused: %s", *a.ErrorMessage)
		}

		want[1].Value = []byte("spiffe://test.example/client/kafka")
		if diff := cmp.Diff(want, fetch(t, s.kafka, "copy", 0).records[0].Headers); diff != "" {
			t.Error("the copy: ", diff)
		}
	})
}

func TestFetchIsCompressedIfTheTopicSaysSo(t *testing.T) {
	suite.Need(t, suite.Check)
	withScene(t, brokertest.Options{}, func(t *testing.T, s *scene) {
		other := kafkatest.Dial(t, s.Nodes["n1"], "other")
		for codec, name := range []string{"", "gzip", "snappy", "lz4", "zstd"} {
			topic := "t" + name
			_, err := s.native.Topics().Create(t.Context(), topic, client.TopicSpec{KafkaCompression: name})
			must(t, err)
			for _, k := range []*kafkatest.Client{s.kafka, s.kafka, other, s.kafka} {
				produce(k, topic, zstdBatch(values(10, 1000)...))
			}

			produce(s.kafka, topic, plain(values(600, 1000)...))
			p := fetch(t, s.kafka, topic, 0)
			var counts []int32
			for raw := p.RecordBatches; len(raw) > 0; {
				var b kmsg.RecordBatch
				must(t, b.ReadFrom(raw))
				raw, counts = raw[12+b.Length:], append(counts, b.NumRecords)
				if int(b.Attributes&7) != codec {
					t.Errorf("%q: a batch has the attributes %x", name, b.Attributes)
				}
			}

			if len(p.records) != 640 || len(p.records[639].Value) != 1000 {
				t.Errorf("%q: %d records", name, len(p.records))
			}
			if name != "" && (len(p.RecordBatches) > 64_000 || counts[0] != 20 || counts[1] != 10) {
				t.Errorf("%s: %d bytes in batches of %v records; each should have one publisher", name, len(p.RecordBatches),
					counts)
			}
		}

		old := fetchRequest(0, 8<<20, "tzstd")
		old.Version = 9
		if p := partsOf(t, kafkatest.Do[kmsg.Response](s.kafka, old))[0]; len(p.RecordBatches) < 640_000 {
			t.Errorf("a client from before zstd gets %d bytes", len(p.RecordBatches))
		}
	})
}

func TestFetchLimitsAndWaits(t *testing.T) {
	withScene(t, brokertest.Options{}, func(t *testing.T, s *scene) {
		produce(s.kafka, "a", plain(values(10, 1000)...))
		produce(s.kafka, "b", plain(values(10, 1000)...))
		for _, c := range []struct{ each, all, a, b int }{
			{1 << 20, 1 << 20, 8, 8}, {3500, 1 << 20, 3, 3}, {3500, 5500, 3, 2}, {1, 1 << 20, 1, 0}, {1 << 20, -1, 1, 0},
		} {
			q := fetchRequest(2, int32(c.each), "a", "missing", "b")
			q.MaxBytes = int32(c.all)
			p := partsOf(t, kafkatest.Do[*kmsg.FetchResponse](s.kafka, q))
			if len(p[0].records) != c.a || len(p[2].records) != c.b || p[0].next != int64(2+c.a) ||
				p[1].ErrorCode != api.UnknownTopicOrPartition {
				t.Errorf("%+v: %d and %d records, code %d", c, len(p[0].records), len(p[2].records), p[1].ErrorCode)
			}
		}

		if p, took := s.poll(1, 10, "a", "b")(); took != 10*time.Second || p[0].ErrorCode != 0 {
			t.Errorf("without records: %+v after %v", p, took)
		}

		answer := s.poll(1500, 10, "a", "b")
		for range 2 {
			time.Sleep(time.Second)
			s.publish("b", client.Record{Body: make([]byte, 1000)})
		}

		if p, took := answer(); took != 2*time.Second || len(p[1].records) != 2 {
			t.Errorf("with a minimum: %d records after %v", len(p[1].records), took)
		}

		answer = s.poll(1, 10, "a")
		must(t, s.native.Topics().Delete(t.Context(), "a"))
		if p, took := answer(); took != 0 || p[0].ErrorCode != api.UnknownTopicOrPartition {
			t.Errorf("a deleted topic: %+v after %v", p, took)
		}
	})
}

func TestFetchPassesExpiredRecords(t *testing.T) {
	withScene(t, brokertest.Options{}, func(t *testing.T, s *scene) {
		brief := client.Record{TTL: time.Second}
		s.publish("t", brief)
		s.publish("t", brief, client.Record{}, brief)
		s.publish("t", brief)
		time.Sleep(2 * time.Second)
		if p := fetch(t, s.kafka, "t", 0); len(p.records) != 1 || p.records[0].Offset != 2 || p.next != 5 {
			t.Errorf("from the start: %+v", p)
		}
		if p, took := s.poll(1, 3, "t")(); len(p[0].records) != 0 || p[0].next != 5 || took > 0 {
			t.Errorf("only a gap: %+v after %v", p, took)
		}

		for version, at := range map[int16]int64{4: 3, 10: 3, 11: 4} {
			q := fetchRequest(3, 1, "t")
			q.Version = version
			p := partsOf(t, kafkatest.Do[*kmsg.FetchResponse](s.kafka, q))[0]
			var b kmsg.RecordBatch
			if err := b.ReadFrom(p.RecordBatches); err != nil || b.NumRecords != 1 || b.FirstOffset != at ||
				len(p.records) != 0 || p.next != 5 {
				t.Errorf("version %d: got %+v, %v; want a control batch at %d", version, b, err, at)
			}
		}
	})
}

func TestFetchOfACompactedTopic(t *testing.T) {
	suite.Need(t, suite.Full)
	o := brokertest.Options{Change: func(o *node.Options) {
		o.Replica.SegmentAge, o.Replica.RetainEvery = time.Second, time.Second
	}}
	withScene(t, o, func(t *testing.T, s *scene) {
		_, err := s.native.Topics().Create(t.Context(), "t", client.TopicSpec{Compact: true})
		must(t, err)
		if a := produce(s.kafka, "t", plain(kmsg.Record{})); a.ErrorCode != api.InvalidRecord {
			t.Errorf("a record without a key: %+v", a)
		}

		a, b := kmsg.Record{Key: []byte("a"), Value: make([]byte, 4<<10)}, kmsg.Record{Key: []byte("b"), Value: []byte{}}
		produce(s.kafka, "t", plain(a, a))
		produce(s.kafka, "t", compressed(a, b, a, a))
		p := fetch(t, s.kafka, "t", 0)
		for i := 0; i < 100 && len(p.records) == 6; i++ {
			time.Sleep(time.Second)
			p = fetch(t, s.kafka, "t", 0)
		}

		if len(p.records) != 2 || p.records[0].Offset != 3 || p.records[1].Offset != 5 || p.next != 6 {
			t.Errorf("%d records up to %d, code %d", len(p.records), p.next, p.ErrorCode)
		}
	})
}

func TestRightsEndWhileAFetchWaits(t *testing.T) {
	withScene(t, brokertest.Options{}, func(t *testing.T, s *scene) {
		ctx := t.Context()
		s.publish("secret", client.Record{})
		s.publish("dead", client.Record{})
		_, err := s.native.Groups().Create(ctx, "g", client.GroupSpec{Topics: []string{"secret"}, DeadLetter: "dead"},
			client.Earliest())
		must(t, err)
		member, err := s.native.OpenConsumer(ctx, "g", client.ConsumeOptions{})
		must(t, err)
		d, err := member.Next(ctx)
		must(t, err)
		must(t, d.Term(ctx, "bad"))
		if p, _ := s.poll(1, 1, "dead")(); len(p[0].records) != 1 {
			t.Fatalf("the dead letter: %+v", p)
		}

		answer := s.poll(1<<20, 0, "secret", "dead")
		document := strings.Replace(brokertest.Policy, "bindings:",
			"    deny: [{verbs: [subscribe, publish], topics: [secret]}]\nbindings:", 1)
		_, err = admin.New(s.native).Policy().Apply(ctx, admin.PolicyChange{Document: []byte(document), Expect: 1})
		must(t, err)
		p, took := answer()
		if p[0].ErrorCode != api.TopicAuthorizationFailed || len(p[0].records) > 0 || p[0].HighWatermark != -1 || took > 0 {
			t.Errorf("the denied topic: %+v after %v", p[0], took)
		}
		if len(p[1].records) != 1 || p[1].next != 2 {
			t.Errorf("its dead letter is not hidden: %+v", p[1])
		}
		if a := produce(s.kafka, "secret", plain(kmsg.Record{})); a.ErrorCode != api.TopicAuthorizationFailed {
			t.Errorf("produce: %+v", a)
		}

		answer = s.poll(1, 2, "dead")
		_, err = admin.New(s.native).Revocations().Add(ctx, admin.Revocation{Identity: "spiffe://test.example/client/kafka"},
			admin.RevokeOptions{Force: true})
		must(t, err)
		s.publish("dead", client.Record{})
		if p, _ := answer(); p != nil {
			t.Errorf("a revoked identity got %+v", p)
		}
	})
}

func TestSlowReadersStayWithinTheirBudget(t *testing.T) {
	suite.Need(t, suite.Full)
	o := brokertest.Options{Limits: session.DefaultLimits()}
	o.Limits.InFlightBytes, o.Limits.WindowBytes = 8<<20, 4<<20
	withScene(t, o, func(t *testing.T, s *scene) {
		produce(s.kafka, "t", plain(values(30, 100<<10)...))
		var slow []*kafkatest.Client
		for range 20 {
			slow = append(slow, kafkatest.Dial(t, s.Nodes["n1"], "kafka"))
		}

		for _, k := range slow {
			must(t, k.Send(fetchRequest(0, 8<<20, "t")))
		}

		synctest.Wait()
		if held := s.deliveredBytes(); held == 0 || held > 2*o.Limits.InFlightBytes {
			t.Errorf("the broker has read %d bytes for clients that do not read", held)
		}
		if p := fetch(t, kafkatest.Dial(t, s.Nodes["n1"], "other"), "t", 0); len(p.records) != 30 {
			t.Errorf("another identity got %d records", len(p.records))
		}

		answer := s.poll(1, 0, "t")
		for _, k := range slow {
			k.Conn.NetConn().Close()
		}

		if p, took := answer(); len(p[0].records) == 0 || took > 0 {
			t.Errorf("once there is room: %d records after %v", len(p[0].records), took)
		}
	})
}

func (s *scene) deliveredBytes() int {
	_, _, registry := s.Nodes["n1"].Parts()
	families, err := registry.Gather()
	must(s.t, err)
	for _, f := range families {
		if strings.Contains(f.GetName(), "delivered_bytes") {
			return int(f.Metric[0].Counter.GetValue())
		}
	}
	return 0
}

func listOffset(k *kafkatest.Client, name string, ms int64) kmsg.ListOffsetsResponseTopicPartition {
	q := &kmsg.ListOffsetsRequest{Version: 7, Topics: []kmsg.ListOffsetsRequestTopic{
		{Topic: name, Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: ms}}}}}
	return kafkatest.Do[*kmsg.ListOffsetsResponse](k, q).Topics[0].Partitions[0]
}

func TestOffsetsOfATrimmedPartition(t *testing.T) {
	withScene(t, brokertest.Options{}, func(t *testing.T, s *scene) {
		var ms []int64
		for i := range int64(4) {
			s.publish("t", client.Record{})
			ms = append(ms, fetch(t, s.kafka, "t", i).records[0].TimeMs)
			time.Sleep(100 * time.Millisecond)
		}

		store, _, _ := s.Nodes["n1"].Parts()
		topic, _ := store.Replica.View().Topic("t")
		_, _, err := store.Replica.ProposeAndWait(t.Context(),
			state.Encode(&state.Trim{Offsets: []topicstate.LowOffset{{Partition: topic.Partitions[0], Low: 1}}}))
		must(t, err)

		for asked, want := range map[int64][]int64{-1: {4, -1}, -2: {1, -1}, -3: {3, ms[3]}, 0: {1, ms[1]},
			ms[1] + 1: {2, ms[2]}, ms[3] + 1: {-1, -1}} {
			if a := listOffset(s.kafka, "t", asked); a.ErrorCode != 0 || !slices.Equal([]int64{a.Offset, a.Timestamp}, want) {
				t.Errorf("time %d: %+v, want %v", asked, a, want)
			}
		}

		for _, offset := range []int64{-1, 0, 5} {
			if p := fetch(t, s.kafka, "t", offset); p.ErrorCode != api.OffsetOutOfRange {
				t.Errorf("offset %d: %+v", offset, p)
			}
		}
	})
}
