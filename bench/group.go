package bench

import (
	"context"
	"errors"
	"slices"
	"time"
)

// Group reads existing records as a consumer group: its members share the records and acknowledge each.
const Group Scenario = "group"

// runGroup fills the topics and lets groups consume everything.
func runGroup(ctx context.Context, j *job, interrupted context.Context) (*RunResult, error) {
	r, err := j.retain(ctx, interrupted, j.o.Members)
	if err != nil {
		return nil, err
	}

	got, cost, err := j.measurePasses(ctx, interrupted, r.groupPasses)
	if err != nil {
		return nil, err
	}

	redelivered := []Figure{{"redelivered", "messages", float64(r.verified.Redelivered)}}
	row := Row{Name: string(Group), Figures: slices.Concat(got.figures("consumed", "consume"), redelivered, cost)}
	return &RunResult{Rows: []Row{row}, Verified: r.verified}, nil
}

// groupPasses repeats groupPass until the time is over, at least once.
func (r *retainedRun) groupPasses(ctx, interrupted context.Context, d time.Duration) (sum passTotals, err error) {
	for sum.took == 0 || sum.took < d && interrupted.Err() == nil {
		if err := r.groupPass(ctx, &sum); err != nil {
			return sum, err
		}
		r.o.progress("consuming, %d records, %.0f/s", sum.records, float64(sum.records)/sum.took.Seconds())
	}
	return sum, nil
}

// groupPass lets a new group consume everything once. The group is paused until all members have joined.
func (r *retainedRun) groupPass(ctx context.Context, sum *passTotals) error {
	w, err := r.newGroupWorkload(ctx, nil)
	if err != nil {
		return err
	}

	_, err = w.pause(ctx, true)
	if err == nil {
		err = w.join(ctx, r.conns)
	}
	if err == nil {
		err = w.consume(ctx, sum)
	}

	if err = errors.Join(err, w.close()); err != nil {
		return err
	}

	v, err := w.verify(ctx, r.acknowledged())
	r.verified.add(v)
	return err
}

// consume resumes the group and waits until everything is acknowledged.
func (w *groupWorkload) consume(ctx context.Context, sum *passTotals) error {
	began := time.Now()
	w.start(ctx)
	if _, err := w.pause(ctx, false); err != nil {
		return err
	}
	if err := w.finish(ctx, w.run.acknowledged(), w.run.o.ReadTimeout); err != nil {
		return err
	}

	sum.took += time.Since(began)
	sum.records += w.got.Load()
	sum.bytes += w.bytes.Load()
	return nil
}
