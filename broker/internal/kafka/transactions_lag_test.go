package kafka_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// startGroups creates the groups native and kafka at the start of topic a.
func (w *world) startGroups() {
	_, err := w.native.Groups().Create(w.t.Context(), "native", client.GroupSpec{Topics: []string{"a"}},
		client.Earliest())
	want(w.t, err, nil)
	a := kafkatest.Do[*kmsg.OffsetCommitResponse](kafkatest.Dial(w.t, w.AwaitLeader(), "app"), &kmsg.OffsetCommitRequest{
		Version: 5, Group: "kafka", Generation: -1,
		Topics: []kmsg.OffsetCommitRequestTopic{{Topic: "a", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{}}}}})
	want(w.t, a.Topics[0].Partitions[0].ErrorCode, 0)
}

// wantLag lets a minute pass, and checks the lag of both groups wherever it is shown.
func (w *world) wantLag(records, minutes int) {
	t := w.t
	t.Helper()
	time.Sleep(time.Minute)
	web := webtest.DialHTTP1(t, w.AwaitLeader(), "ops")
	for _, name := range []string{"native", "kafka"} {
		g, err := w.native.Groups().Get(t.Context(), name)
		want(t, err, nil)
		want(t, fmt.Sprint(g.Lag.Records, g.Positions[0].Pending, int(g.Lag.Seconds/60)),
			fmt.Sprint(records, records, minutes))
		web.Do("GET", "/metrics", "").Want(200, fmt.Sprintf("pending_records{group=%q} %d\n", name, records),
			fmt.Sprintf("lag_seconds{group=%q} %d", name, 60*minutes))
	}

	web.Do("GET", "/groups?q=kafka", "").Want(200, fmt.Sprintf(">%d</td>", records))
}

func TestLagCountsReadableRecords(t *testing.T) {
	inWorld(t, brokertest.Options{}, func(t *testing.T, w *world) {
		w.startGroups()
		p := w.producer("app", "p")
		want(t, p.Produce("a", "aborted", "aborted")|p.End(false), 0)
		w.wantLag(0, 0)
		for _, ttl := range []time.Duration{time.Second, 90 * time.Second} {
			_, err := w.native.Publish(t.Context(), "a", client.Record{Body: []byte("x"), TTL: ttl})
			want(t, err, nil)
		}

		w.wantLag(1, 1)
		p.TimeoutMs = 600_000
		want(t, p.Init()|p.Produce("a", "1", "2", "3"), 0)
		w.wantLag(0, 0)
		want(t, p.End(true), 0)
		w.wantLag(3, 2)
	})
}

func TestLagLeavesOutWhatIsFilteredOrSettled(t *testing.T) {
	inWorld(t, brokertest.Options{}, func(t *testing.T, w *world) {
		ctx := t.Context()
		for name, filters := range map[string][]client.HeaderFilter{"all": nil, "none": {{Name: "kind"}}} {
			_, err := w.native.Groups().Create(ctx, name, client.GroupSpec{Topics: []string{"a"}, Filters: filters},
				client.Earliest())
			want(t, err, nil)
		}

		p := w.producer("app", "p")
		want(t, p.Produce("a", "held", "settled", "last")|p.End(true), 0)
		consumer, err := w.native.OpenConsumer(ctx, "all", client.ConsumeOptions{})
		want(t, err, nil)
		for range 2 {
			d, err := consumer.Next(ctx)
			want(t, err, nil)
			if string(d.Body) == "settled" {
				want(t, d.AckSync(ctx), nil)
			}
		}

		for name, records := range map[string]uint64{"all": 2, "none": 0} {
			g, err := w.native.Groups().Get(ctx, name)
			want(t, err, nil)
			want(t, g.Lag.Records, records)
		}
	})
}

func TestOneMeasurementOfLagReadsALimitedAmount(t *testing.T) {
	suite.Need(t, suite.Check)
	inWorld(t, brokertest.Options{}, func(t *testing.T, w *world) {
		w.startGroups()
		p := w.producer("app", "p")
		for range 24 {
			want(t, p.ProduceRecords("a", kmsg.Record{Value: make([]byte, 1_000_000)}), 0)
		}

		want(t, p.End(false), 0)
		for _, exact := range []bool{false, true} {
			g, err := w.native.Groups().Get(t.Context(), "kafka")
			want(t, err, nil)
			want(t, g.Lag.Records == 0, exact)
		}
	})
}
