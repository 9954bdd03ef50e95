package integration

import (
	"context"
	"crypto/rand"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
)

// oddRecords differ in nil and empty. The last one has the longest key, and makes its batch worth compressing.
var oddRecords = []client.Record{
	{},
	{Key: []byte{}, Body: []byte{}, EventTime: time.UnixMilli(0), Headers: client.Headers{{Name: "a", Value: []byte{}}}},
	{Key: []byte("k"), EventTime: time.UnixMilli(-1),
		Headers: client.Headers{{Name: "a", Value: []byte{0xff}}, {}, {Name: "a"}}},
	{Key: make([]byte, 32<<10), Body: []byte("b"), Headers: client.Headers{{Name: "a", Value: []byte{0xff}}}},
}

// publishTogether publishes records in one batch, and reports whether the broker stores it compressed.
func publishTogether(t *testing.T, n *brokertest.Node, c *client.Client, name string, records ...client.Record) bool {
	t.Helper()
	var list []client.AtomicRecord
	for _, r := range records {
		list = append(list, client.AtomicRecord{Topic: name, Record: r})
	}

	acks, err := c.PublishAtomic(t.Context(), list...)
	noError(t, err)
	synctest.Wait()
	stored, _ := n.Replica.View().Topic(topic.Name(name))
	raw, _, _, err := n.Log.Read(stored.Partitions[0], topic.Offset(acks[0].Offset), 1, nil)
	noError(t, err)
	var b batch.Batch
	_, err = batch.Parse(raw, &b)
	noError(t, err)
	return batch.IsCompressed(b.Records)
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func sameRecord(t *testing.T, way string, got client.Record, i int64) {
	t.Helper()
	if !reflect.DeepEqual(got, oddRecords[i]) {
		t.Errorf("%s: record %d became %.20q, with nil key %t and nil body %t", way, i, got, got.Key == nil, got.Body == nil)
	}
}

// TestRecordsStayAsTheyAre follows records from a compressed batch on every way through a broker.
func TestRecordsStayAsTheyAre(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, c := memoryNode(t)
		if !publishTogether(t, n, c, "orders", oddRecords...) {
			t.Error("the batch is not compressed")
		}

		rejectOddRecords(t, c, "parked", "")
		rejectOddRecords(t, c, "copied", "dead")
		respond(t, c, "echo", client.RespondOptions{}, func(_ context.Context, q *client.Call) (client.Record, error) {
			return q.Record, nil
		})

		for i, r := range oddRecords {
			_, err := c.Schedule(t.Context(), "later", r, client.Delay(time.Duration(i)*time.Second))
			noError(t, err)
			reply, err := c.Request(t.Context(), "echo", r)
			noError(t, err)
			sameRecord(t, "reply", reply.Record, int64(i))
		}

		sub := subscribe(t, c, client.SubscribeOptions{Topics: []string{"orders", "dead", "later"}, From: client.Earliest()})
		for range 3 * len(oddRecords) {
			m, err := sub.Next(t.Context())
			noError(t, err)
			sameRecord(t, m.Topic, m.Record, m.Offset)
		}
	})
}

func joinNewGroup(t *testing.T, c *client.Client, name string, spec client.GroupSpec) *client.Consumer {
	t.Helper()
	spec.Topics = []string{"orders"}
	_, err := c.Groups().Create(t.Context(), name, spec, client.Earliest())
	noError(t, err)
	k, err := c.OpenConsumer(t.Context(), name, client.ConsumeOptions{Window: 1})
	noError(t, err)
	t.Cleanup(func() { k.Close() })
	return k
}

func rejectOddRecords(t *testing.T, c *client.Client, group, deadLetterTopic string) {
	k := joinNewGroup(t, c, group, client.GroupSpec{Order: client.OrderKey, DeadLetter: deadLetterTopic})
	for range oddRecords {
		d := next(t, k)
		sameRecord(t, "delivery", d.Record, d.Offset)
		noError(t, d.Term(t.Context(), "odd"))
	}

	dead := 0
	for r, err := range c.Groups().PeekDeadRecords(t.Context(), group) {
		noError(t, err)
		sameRecord(t, group, r.Record, r.Offset)
		dead++
	}

	if dead != len(oddRecords) {
		t.Errorf("%s: %d dead records", group, dead)
	}
}

// TestFilterValues: a filter tells nil from empty, compares bytes, and looks at every header of its name.
func TestFilterValues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, c := memoryNode(t)
		for range 2 {
			publishTogether(t, n, c, "orders", oddRecords...)
		}

		for name, tc := range map[string]struct {
			filters []client.HeaderFilter
			want    [2]int64
		}{
			"empty":  {[]client.HeaderFilter{{Name: "a"}}, [2]int64{1, 5}},
			"nil":    {[]client.HeaderFilter{{Name: "a", Nil: true}}, [2]int64{2, 6}},
			"binary": {[]client.HeaderFilter{{Name: "a", Value: []byte{0xff}}}, [2]int64{2, 3}},
			"both":   {[]client.HeaderFilter{{Name: "a", Value: []byte{0xff}}, {Name: "a", Nil: true}}, [2]int64{2, 6}},
		} {
			k := joinNewGroup(t, c, name, client.GroupSpec{Filters: tc.filters})
			for _, want := range tc.want {
				d := next(t, k)
				noError(t, d.AckSync(t.Context()))
				if d.Offset != want {
					t.Errorf("%s: record %d, want %d", name, d.Offset, want)
				}
			}
		}
	})
}

// TestCompressionBacksOff: after random bytes the client skips some batches of that topic, and then tries again.
func TestCompressionBacksOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, c := memoryNode(t)
		zeros, noise := make([]byte, 5000), make([]byte, 5000)
		rand.Read(noise)
		for i, step := range []struct {
			topic string
			body  []byte
			want  bool
		}{
			{"a", zeros[:4000], false}, {"a", zeros, true},
			{"a", noise, false}, {"b", zeros, true}, {"a", zeros, false},
			{"a", noise, false}, {"a", zeros, false}, {"a", zeros, false}, {"a", zeros, false},
			{"a", zeros, true}, {"a", zeros, true},
		} {
			if got := publishTogether(t, n, c, step.topic, client.Record{Body: step.body}); got != step.want {
				t.Errorf("batch %d: compressed is %t", i, got)
			}
		}
	})
}
