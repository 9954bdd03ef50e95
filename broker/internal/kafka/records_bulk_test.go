package kafka_test

import (
	"bytes"
	"io"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/kafkaprobe"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// Large requests share their memory. The next one overwrites it while the records of the last wait for the log.
func TestLargeRequestsInFlight(t *testing.T) {
	suite.Need(t, suite.Check)
	withScene(t, brokertest.Options{}, func(t *testing.T, s *scene) {
		const count = 5
		value := func(i int64) []byte { return bytes.Repeat([]byte{byte(i + 1)}, 900_000-int(i)) }

		var q *kmsg.ProduceRequest
		for i := range int64(count) {
			q = produceRequest("t", plain(kmsg.Record{Value: value(i)}))
			must(t, s.kafka.Send(q))
		}
		for range count {
			_, err := s.kafka.Receive(q)
			must(t, err)
		}

		for i := range int64(count) {
			got := fetch(t, s.kafka, "t", i).records
			if len(got) == 0 || !bytes.Equal(got[0].Value, value(i)) {
				t.Errorf("record %d has changed", i)
			}
		}
	})
}

// A large answer ends when no further batch like the last would fit. But that must not cost other partitions their
// share, nor the client the bytes that it waits for.
func TestLargeAnswerEndsEarly(t *testing.T) {
	withScene(t, brokertest.Options{}, func(t *testing.T, s *scene) {
		produce(s.kafka, "large", plain(values(1, 600_000)...))
		produce(s.kafka, "small", plain(values(1, 1000)...))

		for name, c := range map[string]struct {
			minBytes, maxBytes int32
			want               int
		}{
			"nearly full":       {1, 700_000, 0},
			"room for more":     {1, 2_000_000, 1},
			"below the minimum": {601_000, 700_000, 1},
		} {
			q := fetchRequest(0, 64<<10, "large", "small")
			q.MinBytes = c.minBytes
			q.MaxBytes = c.maxBytes

			parts := partsOf(t, kafkatest.Do[*kmsg.FetchResponse](s.kafka, q))
			if len(parts[0].records) != 1 || len(parts[1].records) != c.want {
				t.Errorf("%s: %d and %d records, want 1 and %d", name, len(parts[0].records), len(parts[1].records), c.want)
			}
		}
	})
}

// A backlog of very large records in one partition does not hold back the partitions that the request lists after it.
func TestLargeRecordLeavesRoomForOthers(t *testing.T) {
	withScene(t, brokertest.Options{}, func(t *testing.T, s *scene) {
		produce(s.kafka, "large", plain(values(1, 2_200_000)...))
		produce(s.kafka, "small", plain(values(1, 1000)...))

		q := fetchRequest(0, 1<<20, "large", "small")
		parts := partsOf(t, kafkatest.Do[*kmsg.FetchResponse](s.kafka, q))
		if len(parts[0].records) != 1 || len(parts[1].records) != 1 {
			t.Errorf("%d and %d records, want 1 and 1", len(parts[0].records), len(parts[1].records))
		}
	})
}

// Large records are sent without a copy, between the other fields of the answer. Every version must get the bytes that
// kmsg would have encoded, also around partitions with few records, with none, and with an error.
func TestLargeAnswerIsEncodedLikeAnyOther(t *testing.T) {
	withScene(t, brokertest.Options{}, func(t *testing.T, s *scene) {
		// The lengths of these take from one to four bytes as varints.
		bodies := map[string][]byte{}
		for name, size := range map[string]int{"a": 2_200_000, "b": 1, "c": 1000, "d": 100_000} {
			bodies[name] = bytes.Repeat([]byte(name), size)
			produce(s.kafka, name, plain(kmsg.Record{Value: bodies[name]}))
		}
		produce(s.kafka, "ended", plain(values(1, 1)...))

		names := []string{"ended", "a", "b", "missing", "c", "d"}
		for version := int16(4); version <= 12; version++ {
			q := fetchRequest(0, 4<<20, names...)
			q.Version = version
			q.Topics[0].Partitions[0].FetchOffset = 1
			_, err := s.kafka.Conn.Write(kafkatest.Frame(q, 1))
			must(t, err)

			var frame bytes.Buffer
			a := q.ResponseKind()
			_, err = kafkaprobe.ReadAnswer(io.TeeReader(s.kafka.Conn, &frame), a)
			must(t, err)
			if !bytes.HasSuffix(frame.Bytes(), a.AppendTo(nil)) {
				t.Errorf("version %d: kmsg encodes the answer differently", version)
			}

			parts := partsOf(t, a)
			for i, name := range names {
				var got []byte
				for _, r := range parts[i].records {
					got = append(got, r.Value...)
				}
				if !bytes.Equal(got, bodies[name]) {
					t.Errorf("version %d, topic %s: got %d bytes, want its %d", version, name, len(got), len(bodies[name]))
				}
			}
		}
	})
}

// Fetches share their buffers. None may reuse the buffer from which a slow client is still being answered.
func TestSlowReaderKeepsItsRecords(t *testing.T) {
	withScene(t, brokertest.Options{}, func(t *testing.T, s *scene) {
		want := bytes.Repeat([]byte{1}, 3<<20)
		produce(s.kafka, "slow", plain(kmsg.Record{Value: want}))
		produce(s.kafka, "fast", plain(values(1, len(want))...))

		slow := kafkatest.Dial(t, s.Nodes["n1"], "kafka")
		q := fetchRequest(0, 4<<20, "slow")
		must(t, slow.Send(q))
		synctest.Wait()

		for range 4 {
			fetch(t, s.kafka, "fast", 0)
		}

		a, err := slow.Receive(q)
		must(t, err)
		got := partsOf(t, a)[0].records
		if len(got) != 1 || !bytes.Equal(got[0].Value, want) {
			t.Error("the record has changed while the client did not read")
		}
	})
}
