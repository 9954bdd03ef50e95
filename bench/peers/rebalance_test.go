package main

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/waxwing-mq/waxwing/internal/tick"
)

const (
	rebalanceGroups     = 5 // that grow side by side
	rebalanceMembers    = 4
	rebalancePartitions = 12 // Every number of members divides it.
	rebalanceWriteEvery = 25 * time.Millisecond

	// The groups wait for different multiples of this before a join, so that the joins fall evenly between heartbeats.
	rebalanceRestStep = 1100 * time.Millisecond
)

var readyBinary = flag.String("waxwing", "", "waxwing binary for benchmarks; \"\" = built from this checkout")

// BenchmarkRebalance lets groups with group.protocol=consumer grow one member at a time, while every partition gets
// records. It reports the time from the start of a client to its first record. It also reports the longest time between
// two records of a partition that stays with its member: during a join, and for comparison before it.
func BenchmarkRebalance(b *testing.B) {
	with := &settings{partitions: rebalancePartitions, binary: waxwingBinary(b)}
	chosen, err := choose("systems", "waxwing-3-kafka,kafka-3-default", kinds)
	must(b, err)

	for _, c := range with.contenders(b.TempDir(), chosen) {
		b.Run(c.name, func(b *testing.B) { measureRebalances(b, c) })
	}
}

// waxwingBinary returns the binary that -waxwing names, or builds one.
func waxwingBinary(b *testing.B) string {
	if *readyBinary != "" {
		return *readyBinary
	}

	binary := filepath.Join(b.TempDir(), "waxwing")
	must(b, build(b.Context(), binary))
	return binary
}

func must(b *testing.B, err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

func measureRebalances(b *testing.B, c *contender) {
	starting, cancel := context.WithTimeout(b.Context(), startWait)
	defer cancel()

	b.Cleanup(func() { must(b, c.stop()) })
	must(b, c.launch(starting))
	must(b, c.system.renew(starting, c.kind, &job{}))
	servers := c.system.other.(*kafkaServers)
	keepWriting(b, servers)

	// The first group is not measured, because Kafka creates its topic of offsets for it.
	must(b, newGrowingGroup(servers).grow(starting, 2, 0))

	samples := map[string][]time.Duration{}
	for b.Loop() {
		var groups [rebalanceGroups]*growingGroup
		var errs [rebalanceGroups]error
		var growing sync.WaitGroup
		for i := range groups {
			groups[i] = newGrowingGroup(servers)
			rest := time.Duration(i+1) * rebalanceRestStep
			growing.Go(func() { errs[i] = groups[i].grow(b.Context(), rebalanceMembers, rest) })
		}
		growing.Wait()
		must(b, errors.Join(errs[:]...))

		for _, g := range groups {
			for figure, values := range g.samples {
				samples[figure] = append(samples[figure], values...)
			}
		}
	}

	for _, figure := range slices.Sorted(maps.Keys(samples)) {
		values := samples[figure]
		slices.Sort(values)
		b.Logf("%-32s median %5d ms (%d to %d), %d samples", figure, values[len(values)/2].Milliseconds(),
			values[0].Milliseconds(), values[len(values)-1].Milliseconds(), len(values))
	}
}

// keepWriting writes to every partition at a steady rate, until the benchmark ends.
func keepWriting(b *testing.B, servers *kafkaServers) {
	ctx := b.Context()
	producer, err := servers.Dial(ctx)
	must(b, err)

	var writing sync.WaitGroup
	writing.Go(func() {
		for tick.Pause(ctx, rebalanceWriteEvery) {
			for partition := range uint32(rebalancePartitions) {
				producer.Publish(ctx, servers.topic, partition, []byte("record")) // A failure shows as a pause.
			}
		}
	})

	b.Cleanup(func() {
		writing.Wait()
		must(b, producer.Close(ctx))
	})
}

// arrival says that a member has received records of a partition. Members count from 1.
type arrival struct {
	member    int
	partition int32
	at        time.Time
}

// growingGroup measures one group.
type growingGroup struct {
	servers  *kafkaServers
	name     string
	arrivals chan arrival
	polling  sync.WaitGroup

	// Owned by grow.
	latest  [rebalancePartitions]arrival
	samples map[string][]time.Duration // by the name of the figure
}

func newGrowingGroup(servers *kafkaServers) *growingGroup {
	return &growingGroup{servers: servers, name: rand.Text(), arrivals: make(chan arrival),
		samples: map[string][]time.Duration{}}
}

// grow starts the members one after the other. Between two joins the group runs undisturbed for the time of rest.
func (g *growingGroup) grow(ctx context.Context, members int, rest time.Duration) error {
	defer g.polling.Wait()
	ctx, cancel := context.WithTimeout(ctx, startWait)
	defer cancel()

	for member := 1; member <= members; member++ {
		var pauseAtRest time.Duration
		if member > 1 {
			pauseAtRest = g.watchPast(ctx, time.Now().Add(rest))
		}

		began := time.Now()
		if err := g.start(ctx, member); err != nil {
			return err
		}

		untilFirst := g.watch(ctx, func() bool { return g.partitionsOf(member) > 0 })
		firstRecord := time.Since(began)
		untilAll := g.watch(ctx, func() bool { return g.partitionsOf(member) >= rebalancePartitions/member })
		unfinished := g.watchPast(ctx, time.Now())
		if ctx.Err() != nil {
			return fmt.Errorf("wait for the records of member %d: %w", member, ctx.Err())
		}

		if member == 1 {
			g.note("first record of the first member", firstRecord)
			continue
		}
		g.note("first record of a later member", firstRecord)
		g.note("longest pause at rest", pauseAtRest)
		g.note("longest pause during a join", max(untilFirst, untilAll, unfinished))
	}

	// franz-go falls back to the classic protocol without an error.
	return g.servers.admin(func(a *kadm.Client) error {
		described, err := a.DescribeConsumerGroups(ctx, g.name)
		if got := len(described[g.name].Members); err == nil && got != members {
			return fmt.Errorf("%d members use the consumer protocol, want %d", got, members)
		}
		return err
	})
}

func (g *growingGroup) note(figure string, value time.Duration) {
	g.samples[figure] = append(g.samples[figure], value)
}

// start starts a member, which reports its arrivals until ctx ends.
func (g *growingGroup) start(ctx context.Context, member int) error {
	options := []kgo.Opt{kgo.ConsumerGroup(g.name), kgo.ConsumeTopics(g.servers.topic), kgo.ServerSideBalancer(),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd())}
	consumer, err := kgo.NewClient(append(options, g.servers.common...)...)
	if err != nil {
		return err
	}

	g.polling.Go(func() {
		defer consumer.Close()
		for ctx.Err() == nil {
			for record := range consumer.PollFetches(ctx).RecordsAll() {
				select {
				case g.arrivals <- arrival{member, record.Partition, time.Now()}:
				case <-ctx.Done():
				}
			}
		}
	})

	return nil
}

// watch follows the arrivals until done is true or ctx ends. It returns the longest time between two records of a
// partition at the same member.
func (g *growingGroup) watch(ctx context.Context, done func() bool) (pause time.Duration) {
	for !done() {
		select {
		case <-ctx.Done():
			return pause
		case a := <-g.arrivals:
			if before := g.latest[a.partition]; before.member == a.member {
				pause = max(pause, a.at.Sub(before.at))
			}
			g.latest[a.partition] = a
		}
	}

	return pause
}

// watchPast watches until every partition has had a record after a moment, so that a pause at that moment counts whole.
func (g *growingGroup) watchPast(ctx context.Context, moment time.Time) time.Duration {
	return g.watch(ctx, func() bool {
		return !slices.ContainsFunc(g.latest[:], func(a arrival) bool { return a.at.Before(moment) })
	})
}

// partitionsOf counts the partitions whose latest record went to a member.
func (g *growingGroup) partitionsOf(member int) (count int) {
	for _, a := range g.latest {
		if a.member == member {
			count++
		}
	}

	return count
}
