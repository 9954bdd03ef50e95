package groupmodel_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// An open transaction hides the rest of its partition, and with it the earlier records of keys that have moved.
func TestOrderByKeyHoldsWhenPartitionsGrowInATransaction(t *testing.T) {
	suite.Need(t, suite.Check)
	for _, commit := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			tr := newTrial(t)
			ctx := t.Context()
			spec := client.GroupSpec{Topics: tr.topics, Order: client.OrderKey}
			tr.must(tr.admin.Topics().Create(ctx, normalTopic, client.TopicSpec{}))
			tr.must(tr.admin.Groups().Create(ctx, "ordered", spec, client.Earliest()))

			producer := tr.newProducer(committed)
			tr.mustKafka(producer.Produce(normalTopic, "other"))
			tr.must(tr.admin.Publish(ctx, normalTopic, client.Record{Key: []byte("k0"), Body: []byte("first")}))
			tr.must(tr.admin.Topics().Alter(ctx, normalTopic, client.TopicSpec{Partitions: 2}))

			ack, err := tr.cluster.Native("new").Publish(ctx, normalTopic,
				client.Record{Key: []byte("k0"), Body: []byte("second")})
			if err != nil || ack.Partition != 1 {
				t.Fatalf("the key has not moved: %+v, %v", ack, err)
			}

			bodies := make(chan string, 3)
			note := func(_ context.Context, d *client.Delivery) error {
				if string(d.Key) == "k0" {
					bodies <- string(d.Body)
				}
				return nil
			}
			go func() { _ = tr.admin.Consume(ctx, "ordered", client.ConsumeOptions{}, note) }() // It ends with the test.

			time.Sleep(10 * time.Second)
			tr.mustKafka(producer.End(commit))
			time.Sleep(time.Second)
			if got := len(bodies); got != 2 || <-bodies != "first" {
				t.Errorf("commit %t: got %d records of the key, want 2 in order", commit, got)
			}
		})
	}
}
