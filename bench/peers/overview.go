package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"syscall"
	"time"

	"github.com/waxwing-mq/waxwing/bench"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// overviewSystems are the systems of the overview, unless -systems names fewer.
const overviewSystems = "waxwing-3-kafka,kafka-3,kafka-3-default,waxwing-3,nats-3,nats-3-fast"

// workload is what one publisher writes in a run of the overview. One reader then reads all of it.
type workload struct {
	name       string
	size       int
	partitions int
	zstd       bool   // The bodies are JSON, and the client compresses them.
	single     bool   // Each record waits for the one before. There are -slow records, too few to measure reading.
	nats       string // The system with the fastest way of NATS for this workload. It is empty if NATS has none.
}

var workloads = []workload{
	{name: "256 B", size: 256, partitions: 1, nats: "nats-3-fast"},
	{name: "16 KiB", size: 16 << 10, partitions: 1, nats: "nats-3"},
	{name: "100 partitions", size: 256, partitions: 100},
	{name: "JSON in zstd", size: 256, partitions: 1, zstd: true},
	{name: "one at a time", size: 256, partitions: 1, single: true, nats: "nats-3"},
}

func (w workload) String() string { return w.name }

// suits reports whether a system takes part. Waxwing's own client runs only beside NATS.
func (w workload) suits(k kind) bool {
	return k.kafka || k.name == w.nats || k.name == "waxwing-3" && w.nats != ""
}

// run writes for a time and reads everything back. It changes the settings of the contender.
func (w workload) run(ctx context.Context, c *contender, duration time.Duration) (*bench.Row, error) {
	s := c.settings
	s.size = w.size
	s.partitions = w.partitions
	s.compress = w.zstd
	s.payload = string(bench.Random)
	if w.zstd {
		s.payload = string(bench.JSON)
	}

	// Large records get a smaller window, so that a run ends soon after its time.
	const inFlightBytesMax = 32 << 20
	j := job{name: w.name, scenario: bench.Pub, conns: 1, members: 1, window: 1}
	if !w.single {
		j.window = min(inFlight*w.partitions, inFlightMax, inFlightBytesMax/w.size)
		j.duration = duration
	}

	r, err := c.do(ctx, j)
	if err != nil {
		return nil, err
	}
	return &r.Runs[0].Rows[0], nil
}

// compareOverview runs the workloads on the systems in turn, prints one table, and draws the plot if -plot is set.
func (s *settings) compareOverview(ctx context.Context, dir string, chosen []kind, stdout, log io.Writer) error {
	loads, err := choose("-workloads", s.workloads, workloads)
	if err != nil {
		return err
	}

	all := s.contenders(dir, chosen)
	for _, c := range all {
		defer c.stop()

		err := c.warmUp(log, func() error { return rehearse(ctx, c, loads) })
		if err != nil {
			return err
		}
	}

	results := overview{}
	for round := range s.rounds {
		for _, w := range loads {
			fmt.Fprintf(log, "round %d of %d: %s\n", round+1, s.rounds, w.name)
			if err := results.measure(ctx, w, all, log); err != nil {
				return err
			}
		}

		// A system may inherit work of the disk from the one before it, so the order changes.
		slices.Reverse(all)
	}

	if err := results.writeTable(stdout); err != nil || s.plot == "" {
		return err
	}
	return results.writePlot(s.plot)
}

// rehearse runs each workload briefly, so that a JVM compiles the code of all of them.
func rehearse(ctx context.Context, c *contender, loads []workload) error {
	const brief = 4 * time.Second
	for _, w := range loads {
		if _, err := w.run(ctx, c, min(c.settings.duration, brief)); err != nil {
			return err
		}
	}
	return nil
}

// overview has the rates of all rounds, in records a second.
type overview map[cell][]float64

// cell names a rate. figure is "publish rate" or "read rate".
type cell struct{ workload, system, figure string }

// runUntilItCounts doubles a duration that ends before the first record. A rate of zero would give no ratio.
func (w workload) runUntilItCounts(ctx context.Context, c *contender) (*bench.Row, error) {
	isZeroRate := func(f bench.Figure) bool { return f.Unit == "messages/s" && f.Value <= 0 }

	for duration := c.settings.duration; ; duration *= 2 {
		row, err := w.run(ctx, c, duration)
		if err != nil || !slices.ContainsFunc(row.Figures, isZeroRate) {
			return row, err
		}
		if duration >= time.Minute {
			return nil, fmt.Errorf("%s: %s has handled no record in %v", w.name, c.name, duration)
		}
	}
}

// measure adds one round of a workload.
func (o overview) measure(ctx context.Context, w workload, all []*contender, log io.Writer) error {
	for _, c := range all {
		if !w.suits(c.kind) {
			continue
		}

		settle(ctx, c.settings.duration)
		row, err := w.runUntilItCounts(ctx, c)
		if err != nil {
			return err
		}

		fmt.Fprintf(log, "  %s", c.name)
		for _, f := range row.Figures {
			if f.Unit == "messages/s" {
				at := cell{w.name, c.name, f.Name}
				o[at] = append(o[at], f.Value)
			}
			if f.Unit == "messages/s" || f.Name == "server CPU" {
				fmt.Fprintf(log, ", %s %.1f %s", f.Name, f.Value, f.Unit)
			}
		}
		fmt.Fprintln(log)
	}
	return nil
}

// settle gives the system of the last run time to delete its records, and waits until the disk has written everything.
func settle(ctx context.Context, run time.Duration) {
	tick.Pause(ctx, run/10)
	syscall.Sync()
}
