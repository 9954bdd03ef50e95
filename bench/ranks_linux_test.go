package bench_test

import (
	"context"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// BenchmarkUrgentJob measures the time from publishing an urgent job to its start, behind a million waiting jobs of
// 10 ms, on three broker processes. A worker with 32 handlers and otherwise default options runs them. It reports the
// median and the p99. The controls are a group without a backlog, and one without ranks. An operation is one urgent
// job; run it with -benchtime 300x.
func BenchmarkUrgentJob(b *testing.B) {
	s := &replicated{threeNodes: startThreeNodes(b, 2048)}
	s.lead = s.leader()
	c := s.dialLeader(b)

	urgent := s.newTopic(b, c)

	// Partitions take turns even without ranks, so ranks gain little over a backlog in a single one.
	const bulk = "bench.bulk"
	if _, err := c.Topics().Create(b.Context(), bulk, client.TopicSpec{Partitions: 64}); err != nil {
		b.Fatal(err)
	}

	backlog := c.NewPublishSet()
	for i := range 1_000_000 {
		backlog.Add(b.Context(), bulk, client.Record{Key: []byte(strconv.Itoa(i / 100)), Body: make([]byte, recordBytes)})
	}
	if err := backlog.Wait(b.Context()); err != nil {
		b.Fatal(err)
	}

	for _, row := range []struct {
		name   string
		topics []string
		ranks  []string
		fails  bool
	}{
		{"no-backlog", []string{urgent}, []string{urgent}, false},
		{"no-ranks", []string{urgent, bulk}, nil, false},
		{"backlog", []string{urgent, bulk}, []string{urgent}, false},
		{"failing-backlog", []string{urgent, bulk}, []string{urgent}, true},
	} {
		b.Run(row.name, func(b *testing.B) {
			if _, err := c.Topics().Purge(b.Context(), urgent); err != nil {
				b.Fatal(err)
			}

			spec := client.GroupSpec{Topics: row.topics, Ranks: row.ranks}
			if _, err := c.Groups().Create(b.Context(), row.name, spec, client.Earliest()); err != nil {
				b.Fatal(err)
			}

			waits := urgentWaits(b, c, s.dialLeader(b), row.name, urgent, row.fails)
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(ms(at(waits, 0.5)), "p50-ms")
			b.ReportMetric(ms(at(waits, 0.99)), "p99-ms")
		})
	}
}

// urgentWaits publishes urgent jobs one after the other while a worker runs, and returns their sorted waits. fails says
// whether all other jobs fail.
func urgentWaits(b *testing.B, publisher, worker *client.Client, group, urgent string, fails bool) []time.Duration {
	started := make(chan time.Time, 1)
	handle := func(ctx context.Context, job *client.Delivery) error {
		if job.Topic == urgent {
			started <- time.Now()
			return nil
		}
		tick.Pause(ctx, 10*time.Millisecond)
		if fails {
			job.Nack()
		}
		return nil
	}

	stop := tick.Start(b.Context(), func(ctx context.Context) {
		err := worker.Consume(ctx, group, client.ConsumeOptions{Concurrency: 32}, handle)
		if ctx.Err() == nil {
			b.Error(err)
			close(started)
		}
	})
	defer stop()

	var waits []time.Duration
	for b.Loop() {
		tick.Pause(b.Context(), 17*time.Millisecond)
		published := time.Now()
		if _, err := publisher.Publish(b.Context(), urgent, client.Record{}); err != nil {
			b.Fatal(err)
		}
		waits = append(waits, (<-started).Sub(published))
	}

	slices.Sort(waits)
	return waits
}
