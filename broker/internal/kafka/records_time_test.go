package kafka_test

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const largest = -3

func stamped(times ...int64) (records []kmsg.Record) {
	for _, ms := range times {
		records = append(records, kmsg.Record{TimestampDelta64: ms, Key: []byte("k"), Value: make([]byte, 4<<10)})
	}
	return records
}

// wantOffsets checks offset and timestamp for each time that is searched.
func (s *scene) wantOffsets(name string, want map[int64][2]int64) {
	s.t.Helper()
	for asked, want := range want {
		if a := listOffset(s.kafka, name, asked); a.ErrorCode != 0 || [2]int64{a.Offset, a.Timestamp} != want {
			s.t.Errorf("time %d: offset %d at %d, code %d; want %v", asked, a.Offset, a.Timestamp, a.ErrorCode, want)
		}
	}
}

func TestSearchUsesTheTimestampsOfRecords(t *testing.T) {
	const future = 1 << 42
	o := brokertest.Options{Change: func(o *node.Options) { o.Replica.SegmentAge = time.Second }}
	withScene(t, o, func(t *testing.T, s *scene) {
		produce(s.kafka, "t", plain(stamped(1000, 2000, 3000)...))
		produce(s.kafka, "t", compressed(stamped(4000, 6000, 5000, 6000)...))
		want := map[int64][2]int64{0: {0, 1000}, 2500: {2, 3000}, 4500: {4, 6000}, 6001: {-1, -1}, largest: {4, 6000}}
		s.wantOffsets("t", want)
		time.Sleep(time.Minute) // the segment is sealed
		produce(s.kafka, "t", plain(stamped(500)...))
		s.wantOffsets("t", want)

		s.publish("t", client.Record{EventTime: time.UnixMilli(future), TTL: time.Minute})
		s.wantOffsets("t", map[int64][2]int64{6001: {8, future}, largest: {8, future}})
		time.Sleep(2 * time.Minute)
		s.wantOffsets("t", want)

		produce(s.kafka, "t", plain(stamped(7000, -1)...)) // without a timestamp, the append time counts
		now := fetch(t, s.kafka, "t", 10).records[0].TimeMs
		s.wantOffsets("t", map[int64][2]int64{6001: {9, 7000}, 7001: {10, now}, largest: {10, now}})
	})
}

// TestSegmentsKnowTheirLargestTimestamp: so a search reads only one of them.
func TestSegmentsKnowTheirLargestTimestamp(t *testing.T) {
	suite.Need(t, suite.Check)
	const segments = 6
	o := brokertest.Options{Change: func(o *node.Options) { o.Replica.SegmentAge = time.Second }}
	withScene(t, o, func(t *testing.T, s *scene) {
		for i := range int64(segments) {
			produce(s.kafka, "t", plain(stamped(1000*i, 1000*i+1)...))
			time.Sleep(3 * time.Second)
		}

		parts, _, _ := s.Nodes["n1"].Parts()
		topic, _ := parts.Replica.View().Topic("t")
		spans := parts.Log.TimeSpans(topic.Partitions[0])
		for i, span := range spans {
			if len(spans) != segments || span.MaxMs != 1000*int64(i)+1 || int(span.Base) != 2*i {
				t.Fatalf("got %+v, want the largest timestamp of each segment", spans)
			}
		}
		s.wantOffsets("t", map[int64][2]int64{4001: {9, 4001}, largest: {11, 5001}})
	})
}

func TestLogAppendTime(t *testing.T) {
	withScene(t, brokertest.Options{}, func(t *testing.T, s *scene) {
		q := &kmsg.CreateTopicsRequest{Version: 7, Topics: []kmsg.CreateTopicsRequestTopic{{Topic: "t", NumPartitions: 1,
			ReplicationFactor: 1, Configs: []kmsg.CreateTopicsRequestTopicConfig{
				{Name: "message.timestamp.type", Value: new("LogAppendTime")}}}}}
		if a := kafkatest.Do[*kmsg.CreateTopicsResponse](s.kafka, q).Topics[0]; a.ErrorCode != 0 {
			t.Fatalf("create: %+v", a)
		}

		now := produce(s.kafka, "t", plain(stamped(1000)...)).LogAppendTime
		s.publish("t", client.Record{EventTime: time.UnixMilli(1000)})
		alter := &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t",
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
				{Name: "message.timestamp.type", Value: new("CreateTime")}}}}}

		kafkatest.Do[*kmsg.IncrementalAlterConfigsResponse](s.kafka, alter)
		if a := produce(s.kafka, "t", plain(stamped(1000)...)); a.LogAppendTime != -1 {
			t.Errorf("with CreateTime: %+v", a)
		}

		for i, r := range fetch(t, s.kafka, "t", 0).records {
			if r.AppendTime != (i < 2) || i == 0 && r.TimeMs != now || (r.TimeMs == 1000) != (i == 2) {
				t.Errorf("record %d has the time %d, append time: %t; the answer had %d", i, r.TimeMs, r.AppendTime, now)
			}
		}
		s.wantOffsets("t", map[int64][2]int64{1001: {0, now}})
	})
}

func TestLongSearchesCountAgainstTheReadQuota(t *testing.T) {
	const quota = `quotas: [{identity: "spiffe://test.example/>", read: 100KiB/s}]`
	withScene(t, brokertest.Options{Policy: brokertest.Policy + quota}, func(t *testing.T, s *scene) {
		for i := range int64(20) {
			produce(s.kafka, "t", plain(kmsg.Record{TimestampDelta64: i + 1, Value: make([]byte, 100<<10)}))
		}
		for _, ms := range []int64{1, 20} { // the second passes 2 MB
			began := time.Now()
			for range 3 {
				s.wantOffsets("t", map[int64][2]int64{ms: {ms - 1, ms}})
			}
			if took := time.Since(began); took > time.Second != (ms == 20) {
				t.Errorf("three searches for %d took %v", ms, took)
			}
		}
	})
}
