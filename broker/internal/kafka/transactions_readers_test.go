package kafka_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestNewGroupGetsAllOfAnOpenTransaction(t *testing.T) {
	inWorld(t, brokertest.Options{}, func(t *testing.T, w *world) {
		ctx, p := t.Context(), w.producer("app", "p")
		w.publish("a", "before")
		want(t, p.Produce("a", "debit"), 0)
		_, err := w.native.Groups().Create(ctx, "g", client.GroupSpec{Topics: []string{"a"}}, client.Latest())
		want(t, err, nil)
		want(t, p.Produce("a", "credit")|p.End(true), 0)
		consumer, err := w.native.OpenConsumer(ctx, "g", client.ConsumeOptions{})
		want(t, err, nil)
		for _, body := range []string{"debit", "credit"} {
			d, err := consumer.Next(ctx)
			want(t, err, nil)
			want(t, string(d.Body), body)
		}
	})
}

// A fetch that read all of a large aborted transaction could outlast the client's timeout, again and again.
func TestOneFetchPassesALimitedAmountOfAbortedRecords(t *testing.T) {
	suite.Need(t, suite.Check)
	inWorld(t, brokertest.Options{}, func(t *testing.T, w *world) {
		const batches = 40
		p := w.producer("app", "p")
		for range batches {
			want(t, p.ProduceRecords("a", kmsg.Record{Value: make([]byte, 1_000_000)}), 0)
		}

		want(t, p.End(false)|p.Produce("a", "committed")|p.End(true), 0)
		text, next := fetched(t, kafkatest.Do[*kmsg.FetchResponse](p.Client, isolatedFetch("a", 0, 1)))
		if text != "" || next == 0 || next >= batches {
			t.Fatalf("the first fetch got %q and went on to offset %d", text, next)
		}

		text, _ = fetched(t, kafkatest.Do[*kmsg.FetchResponse](p.Client, isolatedFetch("a", next, 1)))
		want(t, text, "41=committed ")
	})
}
