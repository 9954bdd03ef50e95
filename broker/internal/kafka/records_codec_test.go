package kafka_test

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/recordbatchtest"
)

// numberedOrders returns compressible records whose keys and values show their numbers.
func numberedOrders(from, count int) (records []kmsg.Record) {
	for i := from; i < from+count; i++ {
		records = append(records, kmsg.Record{Key: fmt.Append(nil, i), Value: orderValue(i), TimestampDelta64: 1 << 40})
	}
	return records
}

func orderValue(i int) []byte {
	return fmt.Appendf(nil, `{"id":%d,"status":"created","total":%d,"currency":"EUR"}`, i, i*i%9973)
}

// zstdOrders returns a batch as a producer with zstd sends it.
func zstdOrders(t *testing.T, from, count int) []byte {
	records := numberedOrders(from, count)
	for i := range records {
		records[i].TimestampDelta64 = int64(i)
	}
	return currentZstdBatch(t, records)
}

// currentZstdBatch is zstdBatch with the current time.
func currentZstdBatch(t *testing.T, records []kmsg.Record) []byte {
	var b kmsg.RecordBatch
	must(t, b.ReadFrom(zstdBatch(records...)))
	b.FirstTimestamp = time.Now().UnixMilli()
	return recordbatchtest.Encode(b, nil)
}

// describeBatches returns the offset, count and codec of each batch. It checks that record i has the value of order i.
func describeBatches(t *testing.T, p part) (described []string) {
	t.Helper()
	for _, r := range p.records {
		if !bytes.Equal(r.Value, orderValue(int(r.Offset))) {
			t.Fatalf("offset %d has the value %s", r.Offset, r.Value)
		}
	}

	for raw := p.RecordBatches; len(raw) > 0; {
		var b kmsg.RecordBatch
		must(t, b.ReadFrom(raw))
		raw = raw[12+b.Length:]
		codec := []string{"", " gzip", " snappy", " lz4", " zstd"}[b.Attributes&7]
		described = append(described, fmt.Sprint(b.FirstOffset, "+", b.NumRecords, codec))
	}
	return described
}

func TestConsumerGetsTheProducersBatches(t *testing.T) {
	withScene(t, brokertest.Options{}, func(t *testing.T, s *scene) {
		specs := map[string]client.TopicSpec{
			"default":      {},
			"appendtime":   {AppendTime: true},
			"zstd":         {KafkaCompression: "zstd"},
			"gzip":         {KafkaCompression: "gzip"},
			"uncompressed": {KafkaConfigs: "compression.type=uncompressed"},
		}
		for name, spec := range specs {
			_, err := s.native.Topics().Create(t.Context(), name, spec)
			must(t, err)

			produce(s.kafka, name, zstdOrders(t, 0, 500))
			produce(s.kafka, name, plain(numberedOrders(500, 1)...))
			produce(s.kafka, name, zstdOrders(t, 501, 500))
		}

		for _, c := range []struct {
			name, topic    string
			offset         int64
			version        int16
			partitionBytes int32
			want           []string
		}{
			{"all", "default", 0, 12, 1 << 20, []string{"0+500 zstd", "500+1", "501+500 zstd"}},
			{"append time", "appendtime", 0, 12, 1 << 20, []string{"0+500 zstd", "500+1", "501+500 zstd"}},
			{"the same codec", "zstd", 0, 12, 1 << 20, []string{"0+500 zstd", "500+1", "501+500 zstd"}},
			{"another codec", "gzip", 501, 12, 1 << 20, []string{"501+500 gzip"}},
			{"no codec", "uncompressed", 501, 12, 1 << 20, []string{"501+500"}},
			{"a client without zstd", "default", 501, 9, 1 << 20, []string{"501+500"}},
			{"within a batch", "default", 600, 12, 1 << 20, []string{"600+401"}},
			{"a limit below the batch", "default", 0, 12, 1, []string{"0+1"}},
		} {
			q := fetchRequest(c.offset, c.partitionBytes, c.topic)
			q.Version = c.version
			got := describeBatches(t, partsOf(t, kafkatest.Do[kmsg.Response](s.kafka, q))[0])
			if !slices.Equal(got, c.want) {
				t.Errorf("%s: got the batches %q, want %q", c.name, got, c.want)
			}
		}

		if r := fetch(t, s.kafka, "default", 0).records; r[499].AppendTime || r[499].TimeMs != r[0].TimeMs+499 {
			t.Errorf("the event times were not kept: %+v", r[499])
		}
		if r := fetch(t, s.kafka, "appendtime", 0).records; !r[499].AppendTime || r[499].TimeMs != r[0].TimeMs {
			t.Errorf("a topic with append_time returns %+v", r[499])
		}
	})
}

func TestFetchIsBoundedAfterDecompression(t *testing.T) {
	withScene(t, brokertest.Options{}, func(t *testing.T, s *scene) {
		for range 20 {
			produce(s.kafka, "t", currentZstdBatch(t, values(10, 100_000)))
		}

		p := fetch(t, s.kafka, "t", 0)
		if plain := len(p.records) * 100_000; plain == 0 || plain > 16<<20 || len(p.RecordBatches) > plain/10 {
			t.Errorf("a response of %d bytes decompresses to %d", len(p.RecordBatches), plain)
		}
	})
}

func TestPublisherHeaderIsAddedToACompressedBatch(t *testing.T) {
	o := brokertest.Options{Change: func(o *node.Options) { o.Kafka.PublisherHeader = true }}
	withScene(t, o, func(t *testing.T, s *scene) {
		produce(s.kafka, "t", zstdOrders(t, 0, 500))
		if r := fetch(t, s.kafka, "t", 0).records; len(r) != 500 || len(r[499].Headers) != 1 {
			t.Errorf("%d records do not all name their publisher", len(r))
		}
	})
}

// TestNativeClientsNeverSeeKafkasEncoding checks the wire, because the Go client could unpack that encoding.
func TestNativeClientsNeverSeeKafkasEncoding(t *testing.T) {
	const batches, count = 40, 1000
	topics := []string{"t"}
	subscribe := &protocol.Subscribe{Sub: 1, Patterns: topics, Start: protocol.StartEarliest, CreditBytes: 1 << 30,
		CreditRecords: 1 << 30}
	consume := &protocol.Consume{Sub: 1, Group: "g", Window: 4 * count}

	for name, c := range map[string]struct {
		features   []string
		open       protocol.Message
		compressed bool
	}{
		"batches":           {nil, subscribe, false},
		"zstd batches":      {[]string{protocol.FeatureZstd}, subscribe, true},
		"runs":              {[]string{protocol.FeaturePlain}, subscribe, false},
		"zstd runs":         {[]string{protocol.FeaturePlain, protocol.FeatureZstdRuns}, subscribe, true},
		"a group":           {[]string{protocol.FeatureZstd}, consume, false},
		"a group with zstd": {[]string{protocol.FeatureZstd, protocol.FeatureZstdRuns}, consume, true},
	} {
		t.Run(name, func(t *testing.T) {
			withScene(t, brokertest.Options{}, func(t *testing.T, s *scene) {
				for i := range batches {
					produce(s.kafka, "t", zstdOrders(t, i*count, count))
				}

				n := s.Nodes["n1"]
				r := n.Connect(t, n.PKI.Client("a"))
				r.Hello(c.features...)
				r.Request(&protocol.GroupCreate{Name: "g", Spec: protocol.GroupSpec{Topics: topics},
					Start: protocol.StartEarliest})
				r.Request(c.open)

				anyCompressed := false
				for next := 0; next < 4*count || c.open == subscribe && next < batches*count; {
					for _, blob := range blobsOf(t, r.Receive()) {
						anyCompressed = anyCompressed || batch.IsCompressed(blob)
						next = checkOrders(t, blob, next)
					}
				}
				if anyCompressed != c.compressed {
					t.Errorf("compressed is %v, want %v", anyCompressed, c.compressed)
				}
			})
		})
	}
}

// blobsOf returns the blobs of any frame that delivers records.
func blobsOf(t *testing.T, m protocol.Message) (blobs [][]byte) {
	var runs []protocol.Run
	switch m := m.(type) {
	case *protocol.Records:
		runs = m.Runs
	case *protocol.Leased:
		runs = m.Runs
	case *protocol.Deliver:
		for _, p := range m.Parts {
			for rest := p.Batches; len(rest) > 0; {
				var b batch.Batch
				after, err := batch.Parse(rest, &b)
				must(t, err)
				blobs = append(blobs, b.Records)
				rest = after
			}
		}
	}

	for _, run := range runs {
		blobs = append(blobs, run.Records)
	}
	return blobs
}

// checkOrders checks that a blob is native and continues with the order next. It returns the number that follows.
func checkOrders(t *testing.T, blob []byte, next int) int {
	_, err := batch.Scan(blob, batch.DefaultLimits())
	must(t, err)
	blob, err = batch.Unpack(blob)
	must(t, err)

	var r batch.Record
	for records := batch.Records(blob); records.Next(&r); next++ {
		if !bytes.Equal(r.Body, orderValue(next)) || r.EventTime.IsZero() {
			t.Fatalf("record %d is %+v", next, r)
		}
	}
	return next
}
