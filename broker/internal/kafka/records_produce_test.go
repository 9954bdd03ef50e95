package kafka_test

import (
	"math"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/recordbatchtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

func compressed(records ...kmsg.Record) []byte {
	return recordbatchtest.Encode(kmsg.RecordBatch{ProducerID: -1, Attributes: 2},
		func(b []byte) []byte { return snappy.Encode(nil, b) }, records...)
}

func TestProduce(t *testing.T) {
	c := brokertest.StartCluster(t, brokertest.Options{AllPorts: true})
	k, two := kafkatest.Dial(t, c.Nodes["n1"], "a"), values(2, 1)
	with := func(b kmsg.RecordBatch) []byte { return recordbatchtest.Encode(b, nil, two...) }
	damaged := numbered(4, 0, two...)
	damaged[len(damaged)-2]++
	grown := recordbatchtest.Encode(kmsg.RecordBatch{ProducerID: 5, FirstTimestamp: 1 << 40}, nil, values(70_000, 4)...)

	for _, step := range []struct {
		name   string
		raw    []byte
		code   int16
		offset int64
	}{
		{"the topic was created again", numbered(9, 7, two...), 0, 0},
		{"no producer", plain(two...), 0, 2},
		{"first", numbered(0, 0, two...), 0, 4},
		{"a gap", numbered(0, 4, two...), api.OutOfOrderSequenceNumber, -1},
		{"second", numbered(0, 2, two...), 0, 6},
		{"a repeat", numbered(0, 0, two...), 0, 4},
		{"a new epoch", with(kmsg.RecordBatch{ProducerEpoch: 1}), 0, 8},
		{"the old epoch", numbered(0, 4, two...), api.InvalidProducerEpoch, -1},
		{"a forgotten producer", numbered(3, math.MaxInt32, two...), 0, 10},
		{"its sequence wraps", numbered(3, 1, two...), 0, 12},
		{"a repeat from before", numbered(3, math.MaxInt32, two...), 0, 10},
		{"a first batch fails", damaged, api.CorruptMessage, -1},
		{"the second does not pass it", numbered(4, 2, two...), api.OutOfOrderSequenceNumber, -1},
		{"the first again", numbered(4, 0, two...), 0, 14},
		{"control batch", with(kmsg.RecordBatch{Attributes: 0x20}), api.InvalidRecord, -1},
		{"transaction", with(kmsg.RecordBatch{Attributes: 0x10}), api.TransactionalIDAuthorizationFailed, -1},
		{"no batch", nil, api.InvalidRecord, -1},
		{"two batches", slices.Concat(plain(two...), plain(two...)), api.InvalidRecord, -1},
		{"reserved header", plain(kmsg.Record{Headers: []kmsg.Header{{Key: "Waxwing-x"}}}), api.InvalidRecord, -1},
		{"header name", plain(kmsg.Record{Headers: []kmsg.Header{{Key: "\xff"}}}), api.InvalidRecord, -1},
		{"large record", plain(values(1, 8<<20)...), api.MessageTooLarge, -1},
		{"large when unpacked", compressed(values(33, 1<<19)...), api.MessageTooLarge, -1},
		{"compressed", compressed(values(2, 1<<16)...), 0, 16},
		{"beyond the limits of one stored batch", grown, 0, 18},
		{"its repeat", grown, 0, 18},
	} {
		a := produce(k, "t", step.raw)
		if a.ErrorCode != step.code || a.BaseOffset != step.offset || a.ErrorCode != 0 && a.ErrorMessage == nil {
			t.Errorf("%s: %+v, want code %d and offset %d", step.name, a, step.code, step.offset)
		}
	}

	if a := produce(kafkatest.Dial(t, c.Nodes["n1"], "b"), "t", numbered(4, 0, two...)); a.BaseOffset != 70_018 {
		t.Errorf("the same producer id of another identity: %+v", a)
	}
	if a := produce(k, "no name", plain(two...)); a.ErrorCode != api.InvalidTopic {
		t.Errorf("a bad name: %+v", a)
	}

	silent := produceRequest("t", plain(two...))
	silent.Acks = 0
	must(t, k.Send(silent))
	if p := fetch(t, k, "t", 0); len(p.records) != 70_022 || p.next != 70_022 || p.HighWatermark != p.next {
		t.Errorf("fetched %d records up to %d, code %d", len(p.records), p.next, p.ErrorCode)
	}

	initID := func() *kmsg.InitProducerIDResponse {
		return kafkatest.Do[*kmsg.InitProducerIDResponse](k, &kmsg.InitProducerIDRequest{})
	}
	if a, b := initID(), initID(); a.ErrorCode != 0 || a.ProducerID < 0 || a.ProducerID == b.ProducerID {
		t.Errorf("producer ids: %+v, %+v", a, b)
	}
}

func zstdBatch(records ...kmsg.Record) []byte {
	return recordbatchtest.Encode(kmsg.RecordBatch{ProducerID: -1, Attributes: 4}, func(b []byte) []byte {
		w, _ := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
		return w.EncodeAll(b, nil)
	}, records...)
}

// TestDefaultsAcceptWhatKafkaAccepts also reads each record back, in all protocols.
func TestDefaultsAcceptWhatKafkaAccepts(t *testing.T) {
	suite.Need(t, suite.Check)
	limits := session.DefaultLimits()
	limits.MemoryBytes = 1 << 30
	withScene(t, brokertest.Options{Limits: limits}, func(t *testing.T, s *scene) {
		web := webtest.Dial(t, s.Nodes["n1"], "a")
		for name, r := range map[string]kmsg.Record{
			"headers": {Headers: slices.Repeat([]kmsg.Header{{Key: "name"}}, 100_000)},
			"header":  {Headers: []kmsg.Header{{Key: "trace", Value: make([]byte, 2<<20)}}},
			"key":     {Key: make([]byte, 2<<20)},
			"value":   {Value: make([]byte, 5<<20)},
		} {
			for offset, raw := range [][]byte{plain(r), compressed(r)} {
				if a := produce(s.kafka, name, raw); a.ErrorCode != 0 {
					t.Fatalf("%s: code %d, %s", name, a.ErrorCode, *a.ErrorMessage)
				}
				got := fetch(t, s.kafka, name, int64(offset)).records[0]
				if len(got.Key) != len(r.Key) || len(got.Value) != len(r.Value) || len(got.Headers) != len(r.Headers) {
					t.Errorf("%s: another record is fetched", name)
				}
			}

			sub, err := s.native.Subscribe(t.Context(), client.SubscribeOptions{Topics: []string{name}, From: client.Earliest()})
			must(t, err)
			for range 2 {
				m, err := sub.Next(t.Context())
				if err != nil || len(m.Key) != len(r.Key) || len(m.Body) != len(r.Value) || len(m.Headers) != len(r.Headers) {
					t.Fatalf("%s: the native client reads another record, or %v", name, err)
				}
			}

			sub.Close()
			if a := web.Do("GET", "/v1/topics/"+name+"/records", ""); a.Status != 200 || len(a.Body) < 1<<20 {
				t.Errorf("%s: HTTPS answers %d with %d bytes", name, a.Status, len(a.Body))
			}
		}

		if a := produce(s.kafka, "t", compressed(values(6000, 1000)...)); a.ErrorCode != 0 {
			t.Errorf("6 MB unpacked: code %d, %s", a.ErrorCode, *a.ErrorMessage)
		}
	})
}

// TestRefusalNamesTheRecord runs on the smallest node, which starts with its defaults and takes records of 1 MiB.
func TestRefusalNamesTheRecord(t *testing.T) {
	limits := session.DefaultLimits()
	limits.MemoryBytes = 256 << 20
	withScene(t, brokertest.Options{Limits: limits}, func(t *testing.T, s *scene) {
		large := kmsg.Record{Value: make([]byte, 2<<20)}
		if a := produce(s.kafka, "t", compressed(large)); a.ErrorCode != api.MessageTooLarge {
			t.Errorf("a large record alone: %+v", a)
		}

		for _, bad := range []kmsg.Record{large, {Headers: []kmsg.Header{{Key: "waxwing-x"}}}} {
			a := produce(s.kafka, "t", compressed(kmsg.Record{}, kmsg.Record{}, bad, kmsg.Record{}))
			if a.ErrorCode != api.InvalidRecord || len(a.ErrorRecords) != 1 || a.ErrorRecords[0].RelativeOffset != 2 ||
				!strings.Contains(*a.ErrorMessage, "record 2 ") {
				t.Errorf("among others: %+v", a)
			}
		}

		pair := []kmsg.Record{{}, {Headers: []kmsg.Header{{Key: "waxwing-x"}}}}
		for pairs, want := range map[int]int{3: 3, 1500: 1001} {
			named := produce(s.kafka, "t", compressed(slices.Repeat(pair, pairs)...)).ErrorRecords
			if len(named) != want || int(named[want-1].RelativeOffset) != 2*want-1 {
				t.Errorf("of %d bad records, %d are named; want the first %d", pairs, len(named), want)
			}
		}
	})
}

// TestUnreadRefusalsAreBounded: a request of a few KiB can get an answer with a thousand long texts.
func TestUnreadRefusalsAreBounded(t *testing.T) {
	heap := func() int {
		var m runtime.MemStats
		synctest.Wait()
		runtime.GC()
		runtime.GC() // for the pools
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}

	limits := session.DefaultLimits()
	limits.MemoryBytes = 256 << 20
	withScene(t, brokertest.Options{Limits: limits}, func(t *testing.T, s *scene) {
		produce(s.kafka, "t", plain(kmsg.Record{}))
		bad := kmsg.Record{Headers: []kmsg.Header{{Key: "waxwing-" + strings.Repeat("\U0010ffff", 56)}}}
		frame := kafkatest.Frame(produceRequest("t", compressed(slices.Repeat([]kmsg.Record{bad}, 1001)...)), 1)

		before := heap()
		for range 4 {
			k := kafkatest.Dial(t, s.Nodes["n1"], "deaf")
			k.Conn.SetWriteDeadline(time.Now().Add(20 * time.Second))
			go k.Conn.Write(slices.Repeat(frame, 64)) // It times out if the broker stops reading.
		}

		time.Sleep(21 * time.Second)
		if kept := heap() - before; kept > limits.MemoryBytes/4 {
			t.Errorf("four connections with requests of %d bytes keep %d MiB, want at most 64", len(frame), kept>>20)
		}
	})
}

// TestUnpackingIsBounded: a small request stores only some of its huge batches, and its identity has to wait for more.
func TestUnpackingIsBounded(t *testing.T) {
	suite.Need(t, suite.Check)
	withScene(t, brokertest.Options{}, func(t *testing.T, s *scene) {
		q := produceRequest("t", zstdBatch(values(8, 500_000)...))
		q.Topics[0].Partitions = slices.Repeat(q.Topics[0].Partitions, 20)
		codes := map[int16]int{}
		for _, a := range kafkatest.Do[*kmsg.ProduceResponse](s.kafka, q).Topics[0].Partitions {
			codes[a.ErrorCode]++
		}

		if codes[0] != 5 || codes[api.NotEnoughReplicas] != 15 {
			t.Errorf("batches by code: %v, want that 5 are stored and the others may be repeated", codes)
		}

		refused, began := zstdBatch(values(34, 500_000)...), time.Now()
		for range 3 {
			if a := produce(kafkatest.Dial(t, s.Nodes["n1"], "kafka"), "t", refused); a.ErrorCode != api.MessageTooLarge {
				t.Errorf("17 MB unpacked: %+v", a)
			}
		}

		if took := time.Since(began); took < time.Second {
			t.Errorf("refused batches cost the identity only %v", took)
		}
	})
}

// TestStoredCompression: records are stored compressed if their producer had compressed them, and only then.
func TestStoredCompression(t *testing.T) {
	const valueBytes = 64 << 10
	c := brokertest.StartCluster(t, brokertest.Options{AllPorts: true})
	k := kafkatest.Dial(t, c.Nodes["n1"], "a")
	produce(k, "compressed", compressed(values(1, valueBytes)...))
	produce(k, "plain", plain(values(1, valueBytes)...))
	n := c.Nodes["n1"]
	if small, full := n.StoredBytes("compressed"), n.StoredBytes("plain"); small == 0 || small > valueBytes/10 ||
		full < valueBytes {
		t.Errorf("a value of %d bytes takes %d if it came compressed, and %d if not", valueBytes, small, full)
	}
}

// TestNodesShareNoCompressor: a zstd encoder has a channel. If it outlived its node, the next bubble that used it would
// crash the process.
func TestNodesShareNoCompressor(t *testing.T) {
	suite.Need(t, suite.Check)
	for range 4 {
		withScene(t, brokertest.Options{}, func(t *testing.T, s *scene) {
			s.publish("t", client.Record{})
			for range 8 {
				produce(s.kafka, "t", compressed(kmsg.Record{Value: make([]byte, 8<<10)}))
			}
		})
	}
}

func TestLast16BatchesOfAProducerAreRemembered(t *testing.T) {
	inWorld(t, brokertest.Options{}, func(t *testing.T, w *world) {
		const sent, remembered = 20, 16
		k := kafkatest.Dial(t, w.Leader(), "app")
		for sequence := range int32(sent) {
			want(t, produce(k, "a", numbered(1, sequence, kmsg.Record{})).ErrorCode, 0)
		}

		for sequence := int32(sent - remembered); sequence < sent; sequence++ {
			a := produce(k, "a", numbered(1, sequence, kmsg.Record{}))
			if a.ErrorCode != 0 || a.BaseOffset != int64(sequence) {
				t.Errorf("batch %d again: got code %d and offset %d, want its first offset", sequence, a.ErrorCode,
					a.BaseOffset)
			}
		}

		forgotten := produce(k, "a", numbered(1, sent-remembered-1, kmsg.Record{}))
		want(t, forgotten.ErrorCode, api.OutOfOrderSequenceNumber)
		want(t, len(fetch(t, k, "a", 0).records), sent)
	})
}
