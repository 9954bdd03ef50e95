package integration

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// to is a record for an atomic publish.
func to(topic, body string, options ...client.PublishOption) client.AtomicRecord {
	return client.AtomicRecord{Topic: topic, Record: client.Record{Body: []byte(body)}, Options: options}
}

// bodiesOf reads a topic to its end.
func bodiesOf(t *testing.T, c *client.Client, topic string) (list []string) {
	t.Helper()
	sub := subscribe(t, c, client.SubscribeOptions{Topics: []string{topic}, From: client.Earliest(), StopAtEnd: true})
	for m, err := range sub.Messages(t.Context()) {
		if err != nil {
			t.Fatal(err)
		}
		list = append(list, string(m.Body))
	}
	return list
}

// TestAtomic: records of several topics are stored together, where they are expected, or not at all.
func TestAtomic(t *testing.T) {
	n := brokertest.Start(t, brokertest.Options{})
	c := dialNode(t, nodeOptions(n, "orders"))
	if _, err := c.Topics().Create(t.Context(), "three", client.TopicSpec{Partitions: 3}); err != nil {
		t.Fatal(err)
	}

	acks, err := c.PublishAtomic(t.Context(), to("a", "1"), to("three", "x", client.ToPartition(2)), to("a", "2"))
	if err != nil || len(acks) != 3 || acks[0].Offset != 0 || acks[2].Offset != 1 || acks[1].Partition != 2 ||
		acks[0].Time.IsZero() || acks[0].Duplicate {
		t.Fatalf("%+v, %v", acks, err)
	}
	if ack, err := c.Publish(t.Context(), "a", client.Record{Body: []byte("3")}, client.ExpectOffset(2)); err != nil ||
		ack.Offset != 2 {
		t.Errorf("where it is expected: %+v, %v", ack, err)
	}

	_, err = c.PublishAtomic(t.Context(), to("three", "never"), to("a", "never", client.ExpectOffset(2)))
	if conflict, ok := errors.AsType[*client.OffsetError](err); !ok ||
		*conflict != (client.OffsetError{Topic: "a", Expected: 2, Next: 3}) || !errors.Is(err, client.ErrConflict) {
		t.Errorf("where another record is: %v", err)
	}

	_, err = c.PublishAtomic(t.Context(), to("a", "4", client.ExpectOffset(3)),
		to("a", "never", client.ExpectOffset(3)))
	if rejected, ok := errors.AsType[*client.RejectedError](err); !ok ||
		!strings.Contains(rejected.Text, "record 2 is number 2 of its partition") {
		t.Errorf("two records at one offset: %v", err)
	}
	if _, err := c.PublishAsync(t.Context(), "a", client.Record{},
		client.ExpectOffset(3)).Wait(t.Context()); err == nil {
		t.Error("a record that expects an offset travels with others")
	}

	many := make([]client.AtomicRecord, 200)
	for i := range many {
		many[i] = to(fmt.Sprintf("t%d", i), "never")
	}

	if _, err := c.PublishAtomic(t.Context(), many...); !errors.Is(err, client.ErrTooLarge) {
		t.Errorf("200 partitions: %v", err)
	}

	half := strings.Repeat("x", 5<<20)
	if _, err := c.PublishAtomic(t.Context(), to("a", half), to("three", half)); !errors.Is(err, client.ErrTooLarge) {
		t.Errorf("10 MiB: %v", err)
	}
	if got := strings.Join(bodiesOf(t, c, "a"), ""); got != "123" {
		t.Errorf("topic a holds %q", got)
	}
	if got := strings.Join(bodiesOf(t, c, "three"), ""); got != "x" {
		t.Errorf("topic three holds %q", got)
	}
}

// TestAtomicRecreated: a recreated topic is found again, unless the record is for the old one.
func TestAtomicRecreated(t *testing.T) {
	n := brokertest.Start(t, brokertest.Options{})
	c := dialNode(t, nodeOptions(n, "orders"))
	if _, err := c.PublishAtomic(t.Context(), to("a", "1"), to("b", "1")); err != nil {
		t.Fatal(err)
	}

	old, err := c.Topics().Get(t.Context(), "a")
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Topics().Delete(t.Context(), "a"); err != nil {
		t.Fatal(err)
	}
	if acks, err := c.PublishAtomic(t.Context(), to("b", "2"), to("a", "2")); err != nil || acks[0].Offset != 1 ||
		acks[1].Offset != 0 {
		t.Errorf("%+v, %v", acks, err)
	}

	if _, err := c.Publish(t.Context(), "a", client.Record{}, client.ExpectIncarnation(old.Incarnation),
		client.ExpectOffset(1)); !errors.Is(err, client.ErrRecreated) {
		t.Errorf("a record for the topic that was: %v", err)
	}
}

// TestAtomicDenied: the right is needed on every topic; without one of them nothing is stored anywhere.
func TestAtomicDenied(t *testing.T) {
	n := brokertest.Start(t, brokertest.Options{Policy: brokertest.PolicyFor("orders", "publish", "orders")})
	admin := dialNode(t, nodeOptions(n, "admin"))
	for _, name := range []string{"orders", "payments"} {
		if _, err := admin.Topics().Create(t.Context(), name, client.TopicSpec{}); err != nil {
			t.Fatal(err)
		}
	}

	c := dialNode(t, nodeOptions(n, "orders"))
	for _, other := range []string{"payments", "nothing"} {
		_, err := c.PublishAtomic(t.Context(), to("orders", "never"), to(other, "never"))
		if denied, ok := errors.AsType[*client.DeniedError](err); !ok || denied.Resource != other {
			t.Errorf("%s: %v", other, err)
		}
	}

	if _, err := c.PublishAtomic(t.Context(), to("orders", "1")); err != nil {
		t.Error(err)
	}
	if got := bodiesOf(t, admin, "orders"); len(got) != 1 {
		t.Errorf("%q", got)
	}
}

// TestAtomicThroughCuts: connections break at random points while many compare and set: each batch is stored once, in
// both topics, and each answer is true.
func TestAtomicThroughCuts(t *testing.T) {
	suite.Need(t, suite.Check)
	n := brokertest.Start(t, brokertest.Options{})
	seed := suite.Seed(t)
	dialer := &cuttingDialer{rnd: rand.New(rand.NewPCG(seed, 0)), least: 12_000, most: 30_000}
	const clients, batches = 3, 12
	var work sync.WaitGroup

	for i := range clients {
		opts := nodeOptions(n, "orders")
		opts.Dialer, opts.StayOnServer = dialer.dial, true
		c := dialNode(t, opts)
		work.Go(func() {
			next := int64(0)
			for k := range batches {
				body := fmt.Sprintf("%d-%d %s", i, k, strings.Repeat("x", 2_000))
				for {
					acks, err := c.PublishAtomic(t.Context(), to("log", body, client.ExpectOffset(next)),
						to("copy", body))
					if conflict, ok := errors.AsType[*client.OffsetError](err); ok && conflict.Next > next {
						next = conflict.Next
						continue
					}
					if err != nil || acks[0].Offset != next || acks[1].Offset != next {
						t.Errorf("client %d, batch %d, expected at %d: %+v, %v", i, k, next, acks, err)
						return
					}

					next++
					break
				}
			}
		})
	}

	work.Wait()
	reader := dialNode(t, nodeOptions(n, "billing"))
	log := bodiesOf(t, reader, "log")
	other := bodiesOf(t, reader, "copy")
	seen := map[string]bool{}

	for i, body := range log {
		if seen[body] || len(other) != len(log) || other[i] != body {
			t.Fatalf("record %d of %d, %d in the copy, is %.10q", i, len(log), len(other), body)
		}
		seen[body] = true
	}

	if len(log) != clients*batches {
		t.Errorf("%d records, want %d", len(log), clients*batches)
	}
	if dialer.count() < 2*clients {
		t.Errorf("only %d connections: the test cut too little", dialer.count())
	}
	t.Logf("%d connections", dialer.count())
}

// Unlike a Kafka transaction, an atomic publish has no open phase in which it hides its own records or later ones.
func TestAtomicPublishDelaysNoReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, c := memoryNode(t)
		topics := []string{"a", "b"}
		for _, name := range topics {
			check(t, errOf(c.Topics().Create(t.Context(), name, client.TopicSpec{})))
		}
		sub := subscribe(t, c, client.SubscribeOptions{Topics: topics})

		began := time.Now()
		check(t, errOf(c.PublishAtomic(t.Context(), to("a", "atomic"), to("b", "atomic"))))
		publish(t, c, "a", client.Record{Body: []byte("later")})
		for range 3 {
			check(t, errOf(sub.Next(t.Context())))
		}

		// Virtual time passes only while something waits for a timer.
		if took := time.Since(began); took != 0 {
			t.Errorf("the records arrived after %v, want no delay", took)
		}
	})
}
