package integration

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// tooLarge is a record that the broker refuses for the topic "small".
var tooLarge = client.Record{Body: make([]byte, 2000)}

// withSmallTopic runs a test with the topic "small", and with the group "billing", which has 16 records.
func withSmallTopic(t *testing.T, test func(t *testing.T, c *client.Client)) {
	synctest.Test(t, func(t *testing.T) {
		_, c := memoryNode(t)
		_, err := c.Topics().Create(t.Context(), "small", client.TopicSpec{MaxMessageBytes: 1000})
		check(t, err)

		publishMany(t, c, 16)
		_, err = c.Groups().Create(t.Context(), "billing", client.GroupSpec{Topics: []string{"orders"}}, client.Earliest())
		check(t, err)
		test(t, c)
	})
}

func wantRejected(t *testing.T, call string, err error) {
	t.Helper()
	if _, ok := errors.AsType[*client.RejectedError](err); !ok {
		t.Errorf("%s returned %v, want a RejectedError", call, err)
	}
}

func TestFlushAndCloseReportEarlierFailures(t *testing.T) {
	withSmallTopic(t, func(t *testing.T, c *client.Client) {
		ctx := t.Context()
		failHundred := func(topic string, seen int) {
			var futures []*client.Future
			for i := range 100 { // With different keys, the records of a new topic are merged later.
				futures = append(futures, c.PublishAsync(ctx, topic, client.Record{Key: body(i), Body: tooLarge.Body}))
			}
			for i := range 2 * seen { // Waiting twice counts once.
				_, err := futures[i/2].Wait(ctx)
				wantRejected(t, "Wait", err)
			}
			time.Sleep(time.Second)
		}

		for _, topic := range []string{"small", "not a name"} {
			for _, seen := range []int{99, 0} {
				failHundred(topic, seen)
				wantRejected(t, fmt.Sprintf("Flush after %d seen failures of %q", seen, topic), c.Flush(ctx))
				check(t, c.Flush(ctx))
			}

			failHundred(topic, 100)
			_, err := c.Publish(ctx, topic, tooLarge)
			wantRejected(t, "Publish", err)
			check(t, c.Flush(ctx))
		}

		failHundred("small", 0)
		wantRejected(t, "Close", c.Close(ctx))
		check(t, c.Close(ctx))
	})
}

func TestFlushOfAHandlerReportsItsOwnRecords(t *testing.T) {
	withSmallTopic(t, func(t *testing.T, c *client.Client) {
		handle := func(ctx context.Context, d *client.Delivery) error {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()

			fails := d.Offset%2 == 1
			if fails {
				c.PublishAsync(ctx, "small", tooLarge)
			}
			if d.Offset == 1 { // Neither call is in the handler's scope.
				_, err := c.PublishAsync(ctx, "small", tooLarge).Wait(t.Context())
				wantRejected(t, "Wait", err)
				wantRejected(t, "Flush of the whole client", c.Flush(t.Context()))
			}

			time.Sleep(time.Second)
			if err := c.Flush(ctx); (err != nil) != fails {
				t.Errorf("Flush for record %d returned %v, want an error: %t", d.Offset, err, fails)
			}
			return nil
		}

		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		err := c.Consume(ctx, "billing", client.ConsumeOptions{Concurrency: 8}, handle)
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Consume returned %v, want the end of its context", err)
		}
		check(t, c.Close(t.Context()))
	})
}

func TestFlushOfAHandlerThatMixesContexts(t *testing.T) {
	withSmallTopic(t, func(t *testing.T, c *client.Client) {
		outside := t.Context()
		handle := func(ctx context.Context, d *client.Delivery) error {
			pause := time.Second + time.Duration(d.Offset)*time.Millisecond

			switch {
			case d.Offset < 3:
				c.PublishAsync(outside, "small", tooLarge)
				time.Sleep(pause)
				wantRejected(t, "Flush of a record without the handler's context", c.Flush(ctx))
			case d.Offset < 6:
				time.Sleep(time.Duration(d.Offset) * time.Second)
				c.PublishAsync(ctx, "small", tooLarge)
				wantRejected(t, "Flush without the handler's context", c.Flush(outside))
				return nil
			case d.Offset < 8:
				time.Sleep(pause)
				c.PublishAsync(ctx, "small", client.Record{})
			}

			// This run has been told, or has records of its own, or began after the failures.
			err := c.Flush(ctx)
			if err != nil {
				t.Errorf("Flush for record %d returned %v, want nil", d.Offset, err)
			}
			return nil
		}

		ctx, cancel := context.WithTimeout(outside, 10*time.Second)
		defer cancel()
		err := c.Consume(ctx, "billing", client.ConsumeOptions{Concurrency: 8}, handle)
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Consume returned %v, want the end of its context", err)
		}
		check(t, c.Flush(outside))
	})
}

func TestCloseReportsWhatAHandlerDidNotFlush(t *testing.T) {
	withSmallTopic(t, func(t *testing.T, c *client.Client) {
		respond(t, c, "prices", client.RespondOptions{}, func(ctx context.Context, call *client.Call) (client.Record, error) {
			if len(call.Body) == 0 {
				return client.Record{}, c.Flush(ctx)
			}
			<-c.PublishAsync(ctx, "small", call.Record).Done()
			return client.Record{}, nil
		})

		for _, request := range []client.Record{tooLarge, {}} {
			_, err := c.Request(t.Context(), "prices", request)
			check(t, err)
		}
		check(t, c.Flush(t.Context()))
		wantRejected(t, "Close", c.Close(t.Context()))
	})
}

// taggedContext cannot be compared with ==.
type taggedContext struct {
	context.Context
	tags []string
}

func newRequestContext(t *testing.T) context.Context {
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel)
	return ctx
}

func TestEachContextGetsItsOwnFailureOnce(t *testing.T) {
	withSmallTopic(t, func(t *testing.T, c *client.Client) {
		requests := []context.Context{context.Background(), newRequestContext(t), newRequestContext(t),
			taggedContext{newRequestContext(t), []string{"a"}}, context.WithoutCancel(t.Context())}
		for _, ctx := range requests {
			c.PublishAsync(ctx, "small", tooLarge)
			c.PublishAsync(ctx, "small", tooLarge)
		}

		wantRejected(t, "the first Flush of a bystander", c.Flush(newRequestContext(t)))
		check(t, c.Flush(newRequestContext(t)))
		for i, ctx := range requests {
			wantRejected(t, fmt.Sprint("Flush of request ", i), c.Flush(ctx))
			check(t, c.Flush(ctx))
		}
		check(t, c.Close(t.Context()))
	})
}

func TestOnlyTheLatestContextsAreRemembered(t *testing.T) {
	withSmallTopic(t, func(t *testing.T, c *client.Client) {
		requests := make([]context.Context, 10_001)
		for i := range requests {
			requests[i] = context.WithValue(t.Context(), t, i)
			c.PublishAsync(requests[i], "not a name", client.Record{})
		}

		wantRejected(t, "Flush of a bystander", c.Flush(t.Context()))
		check(t, c.Flush(requests[0]))
		wantRejected(t, "Flush of the oldest context that is remembered", c.Flush(requests[1]))
	})
}

func TestConcurrentFlushesAllFail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node, c := memoryNode(t)
		node.Close()
		c.PublishAsync(t.Context(), "not a name", client.Record{})
		c.PublishAsync(t.Context(), "orders", client.Record{}) // It keeps the flushes waiting.

		var flushes sync.WaitGroup
		for range 4 {
			for _, ctx := range []context.Context{t.Context(), newRequestContext(t)} {
				flushes.Go(func() {
					if c.Flush(ctx) == nil {
						t.Error("a Flush has succeeded")
					}
				})
			}
		}
		flushes.Wait()
		check(t, c.Flush(t.Context()))
	})
}

func TestUnflushedFailuresTakeNoMemory(t *testing.T) {
	suite.Need(t, suite.Check)
	withSmallTopic(t, func(t *testing.T, c *client.Client) {
		objects := func() int {
			var stats runtime.MemStats
			runtime.GC()
			runtime.ReadMemStats(&stats)
			return int(stats.HeapObjects)
		}

		const records = 50_000
		before := objects()
		for i := range records {
			c.PublishAsync(t.Context(), fmt.Sprint("not a name ", i), client.Record{})
		}
		if kept := objects() - before; kept > records/2 {
			t.Errorf("%d failures keep %d objects, want a few", records, kept)
		}
		wantRejected(t, "Flush", c.Flush(t.Context()))
	})
}

func TestFlushAndCloseReportUnansweredSettlements(t *testing.T) {
	withSmallTopic(t, func(t *testing.T, c *client.Client) {
		ctx := t.Context()
		flushed := openConsumer(t, c, 1)
		closed := openConsumer(t, c, 1)
		forgotten := openConsumer(t, c, 1)
		held := []*client.Delivery{next(t, flushed), next(t, closed), next(t, forgotten)}
		check(t, c.Groups().Delete(ctx, "billing"))
		time.Sleep(5 * time.Second)
		check(t, flushed.Flush(ctx))

		for _, d := range held {
			d.Ack()
		}
		for i, err := range []error{flushed.Flush(ctx), flushed.Flush(ctx), closed.Close(), c.Close(ctx)} {
			if !errors.Is(err, client.ErrNotFound) {
				t.Errorf("call %d returned %v, want ErrNotFound", i, err)
			}
		}
		check(t, flushed.Close())
	})
}

func TestAckAfterCloseFailsOnlyFlush(t *testing.T) {
	withSmallTopic(t, func(t *testing.T, c *client.Client) {
		k := openConsumer(t, c, 1)
		d := next(t, k)
		check(t, k.Close())

		d.Ack()
		check(t, c.Close(t.Context()))
		if err := k.Flush(t.Context()); !errors.Is(err, client.ErrClosed) {
			t.Errorf("Flush returned %v, want ErrClosed", err)
		}
	})
}

func TestFlushFailsIfTheConsumerEndsMeanwhile(t *testing.T) {
	suite.Need(t, suite.Check)
	withCluster(t, func(t *testing.T, s *testCluster) {
		s.createClusterGroup(1, client.GroupSpec{})
		k := s.member(s.follower(), 1)
		d := next(t, k)
		for _, node := range s.Nodes {
			s.vanish(node)
			defer s.reappear(node)
		}

		d.Ack()
		var closing sync.WaitGroup
		closing.Go(func() { k.Close() })
		if err := k.Flush(t.Context()); !errors.Is(err, client.ErrClosed) {
			t.Errorf("Flush returned %v, want ErrClosed", err)
		}
		closing.Wait()
	})
}

func TestOnlyTheBadRecordsOfABatchFail(t *testing.T) {
	suite.Need(t, suite.Check)
	withSmallTopic(t, func(t *testing.T, c *client.Client) {
		good, bad := newRequestContext(t), newRequestContext(t)
		var next int64

		// In the first round the topic is new, so its batches are merged. In the second, several are in flight.
		for range 2 {
			var futures []*client.Future
			for i := range 2000 {
				futures = append(futures, c.PublishAsync(good, "small", client.Record{Key: body(i), Body: make([]byte, 500)}))
				if i%150 == 0 {
					c.PublishAsync(bad, "small", tooLarge)
				}
			}
			wantRejected(t, "Flush", c.Flush(bad))
			check(t, c.Flush(good))

			for i, future := range futures {
				ack, err := future.Wait(good)
				if err != nil || ack.Offset != next {
					t.Fatalf("record %d: got offset %d and %v, want offset %d", i, ack.Offset, err, next)
				}
				next++
			}
		}
	})
}

// The broker slows down an identity with many failures, so bad records must not be tried one by one.
func TestManyBadRecordsTakeFewRoundTrips(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		cluster := startFarCluster(t, brokertest.Options{Nodes: 1})
		c, err := client.Dial(t.Context(), cluster.far)
		check(t, err)
		defer c.Close(t.Context())
		check(t, errOf(c.Topics().Create(t.Context(), "small", client.TopicSpec{MaxMessageBytes: 1000, Compact: true})))

		for _, bad := range []client.Record{{Key: body(0), Body: tooLarge.Body}, {Body: body(0)}} {
			began := time.Now()
			for range 3000 {
				c.PublishAsync(t.Context(), "small", bad)
			}

			check(t, errOf(c.Publish(t.Context(), "small", client.Record{Key: body(0)})))
			wantRejected(t, "Flush", c.Flush(t.Context()))
			if trips := time.Since(began) / farTrip; trips < 1 || trips > 300 {
				t.Errorf("it took %d round trips", int(trips))
			}
		}
	})
}

func TestFlushOfAGoroutineThatOutlivesItsHandler(t *testing.T) {
	withSmallTopic(t, func(t *testing.T, c *client.Client) {
		var kept context.Context
		running, stop := context.WithCancel(t.Context())
		defer stop()
		_ = c.Consume(running, "billing", client.ConsumeOptions{}, func(ctx context.Context, _ *client.Delivery) error {
			kept = context.WithoutCancel(ctx)
			c.PublishAsync(ctx, "small", tooLarge)
			stop()
			return nil
		})
		wantRejected(t, "Flush of the handler's record", c.Flush(kept))

		c.PublishAsync(kept, "small", tooLarge)
		wantRejected(t, "Flush of a bystander", c.Flush(t.Context()))
	})
}
