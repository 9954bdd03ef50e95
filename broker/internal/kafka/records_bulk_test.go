package kafka_test

import (
	"bytes"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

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
