package bench

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"
)

// Default amount of data for readers: retainedRecords records or retainedBytes bytes of payload, whichever is less.
const (
	retainedRecords = 500_000
	retainedBytes   = 128 << 20
)

// runRetained fills the topics and then lets every connection read everything, again and again.
func runRetained(ctx context.Context, j *job, interrupted context.Context) (*RunResult, error) {
	r, err := j.retain(ctx, interrupted, j.o.Conns)
	if err != nil {
		return nil, err
	}

	got, cost, err := j.measurePasses(ctx, interrupted, r.passes)
	if err != nil {
		return nil, err
	}

	row := Row{Name: string(Sub), Figures: append(got.figures("read", "read"), cost...)}
	return &RunResult{Rows: []Row{row}, Verified: r.verified}, nil
}

// retain publishes the records to read, and connects the readers.
func (j *job) retain(ctx, interrupted context.Context, readers int) (*retainedRun, error) {
	amount := cmp.Or(j.o.Messages, min(retainedRecords, max(1, retainedBytes/uint64(j.o.Size))))
	if err := j.addPublishers(interrupted, 1); err != nil {
		return nil, err
	}

	j.o.progress("publishing %d records to read", amount)
	_, err := j.publish(ctx, &phase{messages: amount})
	if err = cmp.Or(err, context.Cause(interrupted)); err != nil {
		return nil, err
	}

	conns, err := j.dialMany(interrupted, readers)
	return &retainedRun{job: j, conns: conns}, err
}

// retainedRun reads records that were published before.
type retainedRun struct {
	*job
	conns    []Conn // of the readers, or of the members of a group
	verified Verification
}

// passTotals is what the passes of a phase have read.
type passTotals struct {
	records, bytes uint64
	took           time.Duration // without creating and joining groups
}

func (p passTotals) figures(total, verb string) []Figure {
	return []Figure{
		{total, "messages", float64(p.records)},
		{verb + " rate", "messages/s", float64(p.records) / p.took.Seconds()},
		{verb + " throughput", "MB/s", float64(p.bytes) / 1e6 / p.took.Seconds()},
	}
}

// measurePasses reads during the warm-up and the measured phase. Every pass is completed, so that it can be verified.
func (j *job) measurePasses(ctx, interrupted context.Context,
	passes func(ctx, interrupted context.Context, d time.Duration) (passTotals, error),
) (got passTotals, costs []Figure, err error) {
	if j.o.Warmup > 0 {
		j.o.progress("warm-up, %v", j.o.Warmup)
		if _, err := passes(ctx, interrupted, j.o.Warmup); err != nil {
			return got, nil, err
		}
	}

	if interrupted.Err() != nil {
		return got, nil, context.Cause(interrupted)
	}

	used, err := startMeter(ctx, j.target)
	if err != nil {
		return got, nil, err
	}
	if got, err = passes(ctx, interrupted, j.o.Duration); err != nil {
		return got, nil, err
	}

	cost, err := used.stop(ctx)
	return got, cost.figures(j.target, got.records), err
}

// passes lets every connection read everything until the time is over, at least once.
func (r *retainedRun) passes(ctx, interrupted context.Context, d time.Duration) (sum passTotals, err error) {
	began := time.Now()
	acknowledged := r.acknowledged()
	var mu sync.Mutex // guards sum and r.verified
	errs := inParallel(r.conns, func(_ int, c Conn) error {
		for {
			n, size, v, err := r.readAll(ctx, c, acknowledged)
			mu.Lock()
			sum.records += n
			sum.bytes += size
			r.verified.add(v)
			r.o.progress("reading, %d records", sum.records)
			mu.Unlock()

			if err != nil || interrupted.Err() != nil || time.Since(began) >= d {
				return err
			}
		}
	})

	sum.took = time.Since(began)
	return sum, errors.Join(errs...)
}

// readAll reads and verifies everything once.
func (j *job) readAll(ctx context.Context, c Conn, acknowledged []uint64) (records, bytes uint64,
	v Verification, err error) {
	reader, err := j.openReader(ctx, c, true)
	if err != nil {
		return 0, 0, v, err
	}

	reader.readLoop(ctx)
	if err := reader.close(); err != nil {
		return 0, 0, v, err
	}
	return reader.got.Load(), reader.bytes.Load(), reader.verifier.finish(acknowledged), nil
}
