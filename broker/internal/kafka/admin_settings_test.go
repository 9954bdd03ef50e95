package kafka_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/recordbatchtest"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// withConsole runs a test in a bubble, with one node.
func withConsole(t *testing.T, test func(t *testing.T, c console, native *client.Client)) {
	synctest.Test(t, func(t *testing.T) {
		n := brokertest.Start(t, brokertest.Options{AllPorts: true, Memory: true})
		test(t, console{k: kafkatest.Dial(t, n, "a"), topic: "orders"}, n.Cluster.Native("a"))
	})
}

// configs returns the sorted configs that are set, or with all, also the defaults.
func (c console) configs(all bool) string {
	var list []string
	for _, config := range kafkatest.Do[*kmsg.DescribeConfigsResponse](c.k, &kmsg.DescribeConfigsRequest{Version: 4,
		Resources: []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic,
			ResourceName: c.topic}}}).Resources[0].Configs {
		if all || config.Source == kmsg.ConfigSourceDynamicTopicConfig {
			list = append(list, config.Name+"="+*config.Value)
		}
	}
	slices.Sort(list)
	return strings.Join(list, " ")
}

// replace sends the old AlterConfigs.
func (c console) replace(settings string) int16 {
	r := kmsg.AlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: c.topic}
	for s := range strings.FieldsSeq(settings) {
		name, value, _ := strings.Cut(s, "=")
		r.Configs = append(r.Configs, kmsg.AlterConfigsRequestResourceConfig{Name: name, Value: &value})
	}
	return kafkatest.Do[*kmsg.AlterConfigsResponse](c.k, &kmsg.AlterConfigsRequest{Version: 2, ValidateOnly: c.validate,
		Resources: []kmsg.AlterConfigsRequestResource{r}}).Resources[0].ErrorCode
}

// TestDescribeConfigsBoundsItsAnswer: a question has a few bytes, and its answer takes thousands.
func TestDescribeConfigsBoundsItsAnswer(t *testing.T) {
	withConsole(t, func(t *testing.T, c console, _ *client.Client) {
		c.create(1, -1, "")
		q := &kmsg.DescribeConfigsRequest{Version: 4}
		for i := range 1000 {
			q.Resources = append(q.Resources,
				kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: fmt.Sprint(i)},
				kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: c.topic,
					ConfigNames: []string{fmt.Sprint(i)}})
		}

		codes := map[int16]int{}
		for _, r := range kafkatest.Do[*kmsg.DescribeConfigsResponse](c.k, q).Resources {
			codes[r.ErrorCode]++
		}

		if codes[0] != 257 || codes[api.InvalidRequest] != 2000-257 {
			t.Errorf("answers by code: %v", codes)
		}
	})
}

func TestSettingsReadBackAsTheyWereSet(t *testing.T) {
	const day = 24 * time.Hour
	withConsole(t, func(t *testing.T, c console, native *client.Client) {
		for settings, want := range map[string]client.TopicSpec{
			"": {},
			// Kafka Streams: repartition, changelog and window topics. Connect needs only "compact".
			"cleanup.policy=delete message.timestamp.type=CreateTime retention.ms=-1 segment.bytes=52428800": {},

			"cleanup.policy=compact message.timestamp.type=CreateTime": {Compact: true, TombstoneAge: day},
			"cleanup.policy=compact,delete retention.ms=172800000":     {Compact: true, TombstoneAge: day, MaxAge: 2 * day},

			"cleanup.policy=delete,compact delete.retention.ms=0": {Compact: true,
				TombstoneAge: time.Millisecond},
			"cleanup.policy=compact retention.bytes=5 retention.ms=9":              {Compact: true, TombstoneAge: day},
			"delete.retention.ms=7 max.compaction.lag.ms=9":                        {},
			"retention.bytes=0 retention.ms=0":                                     {MaxAge: time.Millisecond, MaxBytes: 1},
			"compression.type=lz4 min.cleanable.dirty.ratio=0.01":                  {KafkaCompression: "lz4"},
			"compression.type=uncompressed leader.replication.throttled.replicas=": {},
			"max.message.bytes=5242880 message.timestamp.after.max.ms=3600000": {MaxMessageBytes: 5 << 20,
				MaxEventAhead: time.Hour},
			"max.message.bytes=1048588 min.insync.replicas=1": {MaxMessageBytes: 1048588},
			"retention.ms=9223372036854775807":                {MaxAge: 1<<63 - 1},
		} {
			check := func(how string, code int16) {
				t.Helper()
				info, _ := native.Topics().Get(t.Context(), c.topic)
				info.KafkaConfigs, want.Partitions = "", 1
				if got := c.configs(false); code != 0 || got != settings || info.TopicSpec != want {
					t.Errorf("%s %q: code %d, described as %q, %+v; want %+v", how, settings, code, got, info.TopicSpec, want)
				}
			}
			check("create", c.create(1, 1, settings))
			all := c.configs(true)
			if code := c.alter(all); code != 0 || c.configs(false) != all {
				t.Errorf("a console writes back %q: code %d, described as %q", all, code, c.configs(false))
			}
			check("replace", c.replace(settings))
			c.replace("")
			check("alter", c.alter(settings))
			c.remove()
		}
	})
}

func TestSettingsThatWouldBeContradictedAreRefused(t *testing.T) {
	withConsole(t, func(t *testing.T, c console, _ *client.Client) {
		c.create(1, 1, "")
		for _, settings := range []string{"min.insync.replicas=2", "max.message.bytes=10485760", "segment.bytes=many",
			"unclean.leader.election.enable=true", "message.timestamp.before.max.ms=1000", "remote.storage.enable=true",
			"compression.type=brotli", "min.cleanable.dirty.ratio=2", "min.cleanable.dirty.ratio=NaN", "cleanup.policy=,",
			"min.compaction.lag.ms=9 max.compaction.lag.ms=8",
			"cleanup.policy=compact min.compaction.lag.ms=9 max.compaction.lag.ms=8", "max.compaction.lag.ms=0"} {
			got := []int16{console{k: c.k, topic: "new"}.create(1, 1, settings), c.alter(settings), c.replace(settings)}
			if fmt.Sprint(got) != "[40 40 40]" || c.configs(false) != "" {
				t.Errorf("%s: codes %v, described as %q", settings, got, c.configs(false))
			}
		}
	})
}

func TestAppendSubtractAndNativeChanges(t *testing.T) {
	withConsole(t, func(t *testing.T, c console, native *client.Client) {
		want := func(got, code int16, settings string, age time.Duration) {
			t.Helper()
			info, _ := native.Topics().Get(t.Context(), c.topic)
			if got != code || c.configs(false) != settings || info.MaxAge != age {
				t.Errorf("code %d, %q, %v; want %d, %q, %v", got, c.configs(false), info.MaxAge, code, settings, age)
			}
		}
		want(c.create(1, 1, "retention.ms=1000"), 0, "retention.ms=1000", time.Second)
		want(c.alter("retention.ms+=1"), api.InvalidConfig, "retention.ms=1000", time.Second)
		want(c.alter("retention.ms=1 retention.ms=2"), api.InvalidRequest, "retention.ms=1000", time.Second)
		want(c.alter("cleanup.policy-=delete"), 0, "cleanup.policy= retention.ms=1000", 0)
		want(c.alter("cleanup.policy+=delete"), 0, "cleanup.policy=delete retention.ms=1000", time.Second)
		want(c.alter("cleanup.policy+=compact"), 0, "cleanup.policy=delete,compact retention.ms=1000", time.Second)
		want(c.alter("cleanup.policy-=delete"), 0, "cleanup.policy=compact retention.ms=1000", 0)
		want(c.alter("cleanup.policy+=compact,delete"), 0, "cleanup.policy=compact,delete retention.ms=1000", time.Second)

		// What was set before a native change must not contradict it.
		c.alter("cleanup.policy=compact segment.ms=5")
		if _, err := native.Topics().Alter(t.Context(), c.topic, client.TopicSpec{}, "compact"); err != nil {
			t.Fatal(err)
		}
		want(0, 0, "segment.ms=5", 0)
		want(c.alter("segment.ms=6"), 0, "segment.ms=6", 0)
	})
}

func TestMaxMessageBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := brokertest.Start(t, brokertest.Options{AllPorts: true, Memory: true})
		c, native := console{k: kafkatest.Dial(t, n, "a"), topic: "orders"}, n.Cluster.Native("a")
		c.create(1, 1, "max.message.bytes=1000")
		webtest.Dial(t, n, "a").Do("POST", "/v1/topics/orders/records", strings.Repeat("x", 1001),
			"Content-Type", "text/plain").Want(413, "max_message_bytes")

		for size, want := range map[int]int16{1000: 0, 1001: api.MessageTooLarge} {
			var raw []byte
			for value := 0; len(raw) < size; value++ {
				raw = recordbatchtest.Encode(kmsg.RecordBatch{ProducerID: -1}, nil, kmsg.Record{Value: make([]byte, 400)},
					kmsg.Record{OffsetDelta: 1, Value: make([]byte, value)})
			}

			got := kafkatest.Do[*kmsg.ProduceResponse](c.k, &kmsg.ProduceRequest{Version: 9, Acks: -1,
				Topics: []kmsg.ProduceRequestTopic{{Topic: c.topic,
					Partitions: []kmsg.ProduceRequestTopicPartition{{Records: raw}}}}}).Topics[0].Partitions[0]
			if got.ErrorCode != want {
				t.Errorf("a batch of %d bytes: %+v, want code %d", len(raw), got, want)
			}
		}

		// A native client cannot know the limit when it makes batches, so it holds for each record.
		small := client.AtomicRecord{Topic: c.topic, Record: client.Record{Body: make([]byte, 900)}}
		if _, err := native.PublishAtomic(t.Context(), small, small); err != nil {
			t.Error(err)
		}

		_, err := native.Publish(t.Context(), c.topic, client.Record{Body: make([]byte, 1001)})
		if !strings.Contains(fmt.Sprint(err), "max_message_bytes") {
			t.Errorf("a record of 1001 bytes: %v", err)
		}
	})
}

func TestTimestampsFromTheFutureAreRefused(t *testing.T) {
	withConsole(t, func(t *testing.T, c console, native *client.Client) {
		c.create(1, 1, "message.timestamp.after.max.ms=3600000")
		publish := func(ahead time.Duration, want int16) {
			t.Helper()
			at := time.Now().Add(ahead)
			raw := recordbatchtest.Encode(kmsg.RecordBatch{ProducerID: -1, FirstTimestamp: at.UnixMilli()}, nil, kmsg.Record{})
			got := kafkatest.Do[*kmsg.ProduceResponse](c.k, &kmsg.ProduceRequest{Version: 9, Acks: -1,
				Topics: []kmsg.ProduceRequestTopic{{Topic: c.topic,
					Partitions: []kmsg.ProduceRequestTopicPartition{{Records: raw}}}}}).Topics[0].Partitions[0]
			_, err := native.Publish(t.Context(), c.topic, client.Record{EventTime: at})
			if got.ErrorCode != want || strings.Contains(fmt.Sprint(err), "max_event_ahead") != (want != 0) {
				t.Errorf("%v ahead: code %d, and for the native client %v; want code %d", ahead, got.ErrorCode, err, want)
			}
		}

		publish(59*time.Minute, 0)
		publish(61*time.Minute, api.InvalidTimestamp)
		c.alter("message.timestamp.type=LogAppendTime")
		publish(61*time.Minute, 0)
	})
}

func TestMaxCompactionLag(t *testing.T) {
	withConsole(t, func(t *testing.T, c console, native *client.Client) {
		c.create(1, 1, "cleanup.policy=compact max.compaction.lag.ms=120000")
		for _, body := range []string{"old", "new"} {
			if _, err := native.Publish(t.Context(), c.topic, client.Record{Key: []byte("k"), Body: []byte(body)}); err != nil {
				t.Fatal(err)
			}
		}

		for _, want := range []string{"oldnew", "new"} {
			time.Sleep(100 * time.Second)
			got := ""
			err := native.SubscribeFunc(t.Context(), client.SubscribeOptions{Topics: []string{c.topic},
				From: client.Earliest(), StopAtEnd: true}, func(m *client.Message) error { got += string(m.Body); return nil })
			if err != nil || got != want {
				t.Errorf("read %q, %v; want %q", got, err, want)
			}
		}
	})
}
