package bench

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// Jobs lets workers with default options share jobs that take time, and compares them with an ideal shared queue.
const Jobs Scenario = "jobs"

// jobMix says how long jobs take.
type jobMix struct {
	name        string
	short, long time.Duration
	longShare   float64
}

// jobMixes is ordered by the number of jobs, fewest first. All mixes share one topic that each group reads from its
// start, so a mix can only add records.
var jobMixes = []jobMix{
	{name: "jobs of 1 s", short: time.Second},
	{name: "jobs of 10 ms, 1 % of 5 s", short: 10 * time.Millisecond, long: 5 * time.Second, longShare: 0.01},
	{name: "jobs of 1 ms", short: time.Millisecond},
}

// lengths returns as many jobs as keep the workers busy for the duration of the options.
func (m jobMix) lengths(o *Options) []time.Duration {
	mean := (1-m.longShare)*float64(m.short) + m.longShare*float64(m.long)
	list := make([]time.Duration, o.Members*max(int(float64(o.Duration)/mean), 1))
	random := rand.New(rand.NewPCG(o.Seed, 0))
	for i := range list {
		list[i] = m.short
		if random.Float64() < m.longShare {
			list[i] = m.long
		}
	}
	return list
}

// runJobs measures one row for each mix. The ideal queue gets the measured lengths of the jobs, so that inexact sleeps
// do not count against the broker.
func runJobs(ctx context.Context, j *job, interrupted context.Context) (*RunResult, error) {
	workers, err := j.dialMany(interrupted, j.o.Members)
	if err != nil {
		return nil, err
	}

	result := &RunResult{}
	published := 0
	for _, mix := range jobMixes {
		r := &jobsRun{job: j, lengths: mix.lengths(j.o), ended: make(chan struct{})}
		r.took = make([]time.Duration, len(r.lengths))
		j.o.progress("%d %s", len(r.lengths), mix.name)
		if err := r.publish(ctx, published); err != nil {
			return nil, err
		}

		// All mixes share one topic, and each gets a new group. So the next mix publishes only the additional jobs.
		published = len(r.lengths)
		took, err := r.work(interrupted, workers)
		if err != nil {
			return nil, err
		}

		unsettled, err := r.unsettled(ctx)
		if err != nil {
			return nil, err
		}

		ideal := idealTime(r.took, len(workers))
		result.Rows = append(result.Rows, Row{Name: mix.name, Figures: []Figure{
			{"jobs", "messages", float64(len(r.took))},
			{"all done", "s", took.Seconds()},
			{"ideal queue", "s", ideal.Seconds()},
			{"time over ideal", "ratio", took.Seconds() / ideal.Seconds()},
			{"run again", "messages", float64(r.again)},
		}})
		result.Verified.add(Verification{Expected: uint64(len(r.took)), Received: r.done, Lost: uint64(len(r.took)) - r.done,
			Redelivered: r.again, Unsettled: unsettled})
	}

	return result, nil
}

// idealTime is when the last job ends if each begins, in order, the moment that a worker is free.
func idealTime(took []time.Duration, workers int) time.Duration {
	free := make([]time.Duration, workers)
	for _, d := range took {
		free[slices.Index(free, slices.Min(free))] += d
	}
	return slices.Max(free)
}

// jobsRun is the run of one mix. A record has the number of its job.
type jobsRun struct {
	*job
	lengths []time.Duration
	ended   chan struct{} // closed when all are done

	mu          sync.Mutex
	took        []time.Duration // Guarded by mu. As measured, since a sleep is never exact; 0 = not done.
	done, again uint64          // Guarded by mu.
}

// publish publishes the jobs from number from on, one window at a time. Earlier mixes have published the others.
func (r *jobsRun) publish(ctx context.Context, from int) error {
	for ; from < len(r.lengths); from += r.o.Window {
		var futures []Future
		for i := from; i < min(from+r.o.Window, len(r.lengths)); i++ {
			body := binary.BigEndian.AppendUint64(make([]byte, 0, r.o.Size), uint64(i))
			futures = append(futures, r.clients[0].Publish(ctx, r.topics[0], 0, body[:r.o.Size]))
		}

		for _, f := range futures {
			if err := f.Wait(ctx); err != nil {
				return fmt.Errorf("publish: %w", err)
			}
		}
	}
	return nil
}

// work lets a new group do all jobs, and returns how long that has taken. It gives up if no job finishes for
// ReadTimeout; the remaining jobs then count as lost.
func (r *jobsRun) work(ctx context.Context, workers []Conn) (time.Duration, error) {
	group := fmt.Sprintf("%s%016x.group%d", topicPrefix, r.run, len(r.groups))
	if err := r.broker.CreateGroup(ctx, group); err != nil {
		return 0, fmt.Errorf("create group %s: %w", group, err)
	}
	r.groups = append(r.groups, group)

	// Deferred calls run in reverse order, so the workers are stopped before they are awaited.
	var working sync.WaitGroup
	defer working.Wait()

	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)

	began := time.Now()
	for _, c := range workers {
		working.Go(func() { stop(r.runWorker(ctx, c, group)) })
	}

	var before uint64
	for {
		select {
		case <-r.ended:
			return time.Since(began), nil
		case <-ctx.Done():
			return 0, context.Cause(ctx)
		case <-time.After(r.o.ReadTimeout):
		}

		r.mu.Lock()
		now := r.done
		r.mu.Unlock()

		if now == before {
			return time.Since(began), nil
		}
		before = now
	}
}

// unsettled returns how many records the last group has not settled. Some brokers do not answer acknowledgements, so it
// gives them time.
func (r *jobsRun) unsettled(ctx context.Context) (left uint64, err error) {
	waiting, cancel := context.WithTimeout(ctx, closeTimeout)
	defer cancel()
	for range tick.NowAndEvery(waiting, 10*time.Millisecond) {
		if left, err = r.broker.Pause(ctx, r.groups[len(r.groups)-1], false); left == 0 || err != nil {
			break
		}
	}
	return left, err
}

// runWorker works until ctx ends. Another broker's worker fetches up to Options.Hold records ahead.
func (r *jobsRun) runWorker(ctx context.Context, c Conn, group string) error {
	if w, ok := c.(*waxwing); ok {
		return w.client.Consume(ctx, group, client.ConsumeOptions{}, func(_ context.Context, d *client.Delivery) error {
			r.do(ctx, d.Body)
			return nil
		})
	}

	member, err := c.Join(ctx, group, r.o.Hold)
	if err != nil {
		return err
	}

	// Closing the member ends a Fetch that does not watch ctx.
	stopClosing := context.AfterFunc(ctx, func() { _ = member.Close() })
	defer stopClosing()

	var list []Delivery
	for err == nil && ctx.Err() == nil {
		list, err = member.Fetch(ctx, list[:0])
		if err != nil {
			break
		}

		for _, d := range list {
			r.do(ctx, d.Body)
		}

		// The last job ends ctx, and must still be acknowledged.
		err = member.Ack(context.WithoutCancel(ctx))
	}

	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

func (r *jobsRun) do(ctx context.Context, body []byte) {
	i := binary.BigEndian.Uint64(body)
	began := time.Now()
	tick.Pause(ctx, r.lengths[i])
	took := time.Since(began)

	r.mu.Lock()
	defer r.mu.Unlock()

	if r.took[i] > 0 {
		r.again++
		return
	}

	r.took[i] = took
	r.done++
	if r.done == uint64(len(r.took)) {
		close(r.ended)
	}
}
