package soak

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// jobs is a queue, and its group of default workers. The body of a record is how long its job takes.
const jobs = "jobs"

// failingJob fails at every delivery.
const failingJob = "fails"

// jobLog is what has happened to the jobs, by offset.
type jobLog struct {
	mu        sync.Mutex
	published []int64       // Guarded by mu.
	runs      map[int64]int // Guarded by mu.
	repeated  []int64       // Guarded by mu. Begun again, although they do not fail.
}

func writeJobs(w *worker) {
	for ctx := range w.every(100 * time.Millisecond) {
		body := "10ms"
		if n := rand.N(100); n == 0 {
			body = failingJob
		} else if n < 3 {
			body = (2 * ackWait).String()
		}

		ack, err := w.native["native"].Publish(ctx, jobs, client.Record{Body: []byte(body)})
		if w.progress(err) {
			w.jobs.mu.Lock()
			w.jobs.published = append(w.jobs.published, ack.Offset)
			w.jobs.mu.Unlock()
		}
	}
}

func runJobs(identity string, concurrency int) func(*worker) {
	o := client.ConsumeOptions{Concurrency: concurrency}
	return func(w *worker) {
		for range w.every(time.Second) {
			w.progress(w.native[identity].Consume(w.until, jobs, o, func(ctx context.Context, d *client.Delivery) error {
				return w.runJob(ctx, d.Offset, d.Body)
			}))
		}
	}
}

func (w *worker) runJob(ctx context.Context, offset int64, body []byte) error {
	takes, err := time.ParseDuration(string(body))
	w.jobs.mu.Lock()
	w.jobs.runs[offset]++
	if w.jobs.runs[offset] > 1 && err == nil {
		w.jobs.repeated = append(w.jobs.repeated, offset)
	}
	w.jobs.mu.Unlock()
	tick.Pause(ctx, takes)
	w.progress(context.Cause(ctx))
	return errors.Join(err, ctx.Err())
}

// maintain restarts one node after the other, until the first certificates of all clients have expired. No job may be
// begun twice meanwhile.
func maintain(l *load, seed uint64) {
	l.jobs.mu.Lock()
	l.jobs.repeated = nil // An older release, or the start of the nodes, may have repeated jobs.
	l.jobs.mu.Unlock()

	n := newNemesis(l, []action{{"rolling restart", func(n *nemesis) { transfer(n); restart(n) }}},
		rand.New(rand.NewPCG(seed, 3)))
	n.run(l.issued.Add(certificateTTL), func() {})
	l.awaitProgress()
	l.jobs.mu.Lock()
	defer l.jobs.mu.Unlock()
	l.logf("%d jobs were begun through %v", len(l.jobs.runs), n.counts)
	if len(l.jobs.repeated) > 0 {
		l.must(fmt.Errorf("renewals and rolling restarts have repeated the jobs %v", l.jobs.repeated))
	}
}

// finishJobs waits until the queue has only dead records, and checks that a handler has seen every job.
func (l *load) finishJobs() {
	l.await("the jobs to end", func(ctx context.Context) error {
		info, err := l.admin.Groups().Get(ctx, jobs)
		if err == nil && info.Lag.Records > 0 {
			err = fmt.Errorf("%+v", info.Lag)
		}
		return err
	})

	l.jobs.mu.Lock()
	defer l.jobs.mu.Unlock()

	for _, offset := range l.jobs.published {
		if l.jobs.runs[offset] == 0 {
			l.t.Errorf("job %d is dead or deleted, and no handler has seen it", offset)
		}
	}
}
