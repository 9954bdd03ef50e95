package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/waxwing-mq/waxwing/bench/launch"
)

// With -cost, one publisher at the leader sends -slow jobs, each after a worker has got the one before. The workers
// only acknowledge. So each job is a record, a delivery and an acknowledgement of its own, as in most services.

const (
	costGroup    = "workers"
	costConnsMax = 900             // beyond it, workers share connections: a node admits 1,000 for one identity
	costWarmup   = time.Second     // for caches and buffers to fill
	costWait     = 5 * time.Minute // for one setup
)

// costSetup is a system with three nodes that fsync, and its workers.
type costSetup struct {
	name       string
	nats       bool
	workers    int
	onFollower bool // the workers connect to a node that does not lead
	over       int  // the index of the setup that the table compares this one with
}

var costSetups = []costSetup{
	{name: "NATS, worker on the leader", nats: true, workers: 1},
	{name: "Waxwing, worker on the leader", workers: 1},
	{name: "NATS, worker on a follower", nats: true, workers: 1, onFollower: true, over: 2},
	{name: "Waxwing, worker on a follower", workers: 1, onFollower: true, over: 2},
	{name: "Waxwing, 10 idle workers", workers: 10, over: 4},
	{name: "Waxwing, 2,000 idle workers", workers: 2_000, over: 4},
}

// jobCost is the result of one setup in one round.
type jobCost struct {
	cpu      time.Duration // of all nodes, for one job
	p50, p99 time.Duration // from the call that publishes a job until its handler starts
}

// compareCosts lets the setups take turns, and prints a table.
func (s *settings) compareCosts(ctx context.Context, dir string, stdout, log io.Writer) error {
	results := make([][]jobCost, len(costSetups))
	for round := range s.rounds {
		for i, setup := range costSetups {
			fmt.Fprintf(log, "round %d of %d: %s\n", round+1, s.rounds, setup.name)
			cost, err := setup.do(ctx, s, filepath.Join(dir, "nodes"))
			if err != nil {
				return fmt.Errorf("%s: %w", setup.name, err)
			}
			results[i] = append(results[i], cost)
		}
	}

	return writeCosts(stdout, results)
}

// do starts fresh servers and workers, and measures them.
func (setup costSetup) do(ctx context.Context, s *settings, dir string) (_ jobCost, err error) {
	ctx, cancel := context.WithTimeout(ctx, costWait)
	defer cancel()

	start, connect := startWaxwing, connectWaxwingWorkers
	if setup.nats {
		start, connect = natsKind(true, false), connectNATSWorkers
	}

	c := &contender{kind: kind{nodes: 3, start: start}, settings: s, deployment: &deployment{dir: dir}}
	defer func() { err = errors.Join(err, c.stop()) }()

	if err := c.launch(ctx); err != nil {
		return jobCost{}, err
	}

	clients := &costClients{body: make([]byte, s.size), started: make(chan time.Time, 1)}
	defer clients.close()

	if err := connect(ctx, c, setup, clients); err != nil {
		return jobCost{}, err
	}
	return clients.measure(ctx, c.running, s.slow)
}

// measure warms up, and then measures a number of jobs.
func (c *costClients) measure(ctx context.Context, nodes *servers, jobs uint64) (jobCost, error) {
	for until := time.Now().Add(costWarmup); time.Now().Before(until); {
		if _, err := c.runJob(ctx); err != nil {
			return jobCost{}, err
		}
	}

	before, err := nodes.cpuTime()
	if err != nil {
		return jobCost{}, err
	}

	latencies := make([]time.Duration, jobs)
	for i := range latencies {
		if latencies[i], err = c.runJob(ctx); err != nil {
			return jobCost{}, err
		}
	}

	after, err := nodes.cpuTime()
	if err != nil {
		return jobCost{}, err
	}

	slices.Sort(latencies)
	return jobCost{cpu: (after - before) / time.Duration(jobs), p50: latencies[jobs/2], p99: latencies[jobs*99/100]}, nil
}

// runJob publishes a job, and returns how long it took to reach a handler.
func (c *costClients) runJob(ctx context.Context) (time.Duration, error) {
	begin := time.Now()
	if err := c.publish(ctx); err != nil {
		return 0, err
	}

	select {
	case started := <-c.started:
		if started.Before(begin) {
			return 0, errors.New("a job was delivered twice")
		}
		return started.Sub(begin), nil
	case <-ctx.Done():
		return 0, fmt.Errorf("wait for a worker to get the job: %w", context.Cause(ctx))
	}
}

// cpuTime returns the processor time that all servers have used.
func (s *servers) cpuTime() (sum time.Duration, _ error) {
	for _, p := range s.processes {
		used, err := launch.CPUTime(p.PID())
		if err != nil {
			return 0, err
		}
		sum += used
	}
	return sum, nil
}

// writeCosts prints medians. A ratio compares two setups in the same round.
func writeCosts(w io.Writer, results [][]jobCost) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "SETUP\tCPU OF THE NODES, µS/JOB\tP50, MS\tP99, MS\tCPU RATIO\tOVER")
	for i, setup := range costSetups {
		var cpu, p50, p99, ratios []float64
		for round, cost := range results[i] {
			cpu = append(cpu, 1e6*cost.cpu.Seconds())
			p50 = append(p50, 1e3*cost.p50.Seconds())
			p99 = append(p99, 1e3*cost.p99.Seconds())
			ratios = append(ratios, cost.cpu.Seconds()/results[setup.over][round].cpu.Seconds())
		}

		fmt.Fprintf(t, "%s\t%s\t%s\t%s", setup.name, spread(cpu, 0), spread(p50, 2), spread(p99, 2))
		if setup.over == i {
			fmt.Fprintln(t, "\t\t")
		} else {
			fmt.Fprintf(t, "\t%s\t%s\n", spread(ratios, 2), costSetups[setup.over].name)
		}
	}

	return t.Flush()
}
