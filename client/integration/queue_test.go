package integration

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// A queue frees its space around a parked record and a dead letter, and both can still be replayed.
func TestQueueKeepsOnlyWhatIsNeeded(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		const records, parked, copied = 600, 10, 300
		q := &workQueue{t: t, Cluster: brokertest.StartCluster(t, brokertest.Options{Memory: true,
			Change: func(o *node.Options) { o.Replica.SegmentAge = 20 * time.Second }})}
		c := q.connect("admin", func(o *client.Options) { o.DisableCompression = true }).Client
		stored := func() (offsets []int64) {
			time.Sleep(time.Minute)
			sub := subscribe(t, c, client.SubscribeOptions{From: client.Earliest(), StopAtEnd: true})
			for m, err := range sub.Messages(t.Context()) {
				check(t, err)
				offsets = append(offsets, m.Offset)
			}
			return offsets
		}

		consume := func(group string, n int, reject int64) {
			k, err := c.OpenConsumer(t.Context(), group, client.ConsumeOptions{})
			check(t, err)
			for range n {
				if d := next(t, k); d.Offset == reject {
					check(t, d.Term(t.Context(), "wrong"))
				} else {
					d.Ack()
				}
			}
			check(t, k.Close())
		}

		check(t, errOf(c.Topics().Create(t.Context(), "orders", client.TopicSpec{Queue: true})))
		for range records {
			c.PublishAsync(t.Context(), "orders", client.Record{Body: make([]byte, 1_000)})
		}

		if got := stored(); len(got) != records {
			t.Fatalf("without a group, %d records are left", len(got))
		}

		for group, dead := range map[string]string{"billing": "", "mail": "dead"} {
			spec := client.GroupSpec{Topics: []string{"orders"}, DeadLetter: dead}
			check(t, errOf(c.Groups().Create(t.Context(), group, spec, client.Earliest())))
		}

		consume("billing", records, parked)
		consume("mail", records-1, copied)
		if got := stored(); !slices.Equal(got, []int64{parked, copied, records - 1}) {
			t.Fatalf("the queue has %v", got)
		}
		if bytes := q.Nodes["n1"].StoredBytes("orders"); bytes > 30_000 {
			t.Errorf("three records take %d bytes", bytes)
		}

		for group, pending := range map[string]int{"billing": 1, "mail": 2} {
			for r, err := range c.Groups().DeadRecords(t.Context(), group) {
				check(t, err)
				check(t, errOf(c.Groups().Replay(t.Context(), group, r)))
			}
			consume(group, pending, -1)
		}

		if got := stored(); len(got) != 0 {
			t.Errorf("at the end, the queue has %v", got)
		}
	})
}

func TestQueueLosesNoUnseenRecord(t *testing.T) {
	withWorkQueue(t, 0, client.GroupSpec{DeadLetter: "dead"}, func(t *testing.T, q *workQueue) {
		c, ctx := q.admin, t.Context()
		refused := func(err error, text string) {
			t.Helper()
			if err == nil || !strings.Contains(err.Error(), text) {
				t.Fatalf("%v, want an error with %q", err, text)
			}
		}
		q.add(3, 0)
		k := openConsumer(t, c, 1)
		check(t, next(t, k).Term(ctx, "wrong"))
		refused(errOf(c.Topics().Alter(ctx, "orders", client.TopicSpec{Queue: true})), "dead letters of group billing")
		for r, err := range c.Groups().DeadRecords(ctx, "billing") {
			check(t, errors.Join(err, errOf(c.Groups().Replay(ctx, "billing", r))))
		}
		check(t, errOf(c.Topics().Alter(ctx, "orders", client.TopicSpec{Queue: true})))

		all := client.GroupSpec{Topics: []string{"orders"}}
		some := client.GroupSpec{Topics: all.Topics, Filters: []protocol.HeaderFilter{{Name: "kind", Value: []byte("x")}}}
		check(t, errOf(c.Groups().Create(ctx, "some", some, client.Latest())))
		check(t, c.Groups().Delete(ctx, "billing"))
		refused(errOf(c.Groups().Create(ctx, "second", some, client.Earliest())), "needs a group without filters")
		check(t, errOf(c.Groups().Create(ctx, "late", all, client.Latest())))
		time.Sleep(time.Minute)
		check(t, errOf(c.Groups().Create(ctx, "billing", all, client.Earliest())))
		if lag := q.info().Lag.Records; lag != 3 {
			t.Errorf("%d of 3 records are left", lag)
		}
	})
}
