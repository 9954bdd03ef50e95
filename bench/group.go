package bench

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/client"
)

// Group reads existing records as a consumer group: its members share the records and acknowledge each.
const Group Scenario = "group"

// groupRun consumes all records again and again, each time with a new group.
type groupRun struct {
	*job
	conns    []*client.Client // of the members
	verified Verification
}

// runGroup fills the topics and lets groups consume everything.
func runGroup(ctx context.Context, j *job, interrupted context.Context) (*RunResult, error) {
	if err := j.retain(ctx, interrupted); err != nil {
		return nil, err
	}
	conns, err := j.dialMany(interrupted, j.o.Members)
	if err != nil {
		return nil, err
	}
	s := &groupRun{job: j, conns: conns}
	got, cost, err := j.measurePasses(ctx, interrupted, s.passes)
	if err != nil {
		return nil, err
	}
	redelivered := []Figure{{"redelivered", "messages", float64(s.verified.Redelivered)}}
	row := Row{Name: string(Group), Figures: slices.Concat(got.figures("consumed", "consume"), redelivered, cost)}
	return &RunResult{Rows: []Row{row}, Verified: s.verified}, nil
}

// passes repeats pass until the time is over, at least once.
func (s *groupRun) passes(ctx, interrupted context.Context, d time.Duration) (sum passTotals, err error) {
	for sum.took == 0 || sum.took < d && interrupted.Err() == nil {
		if err := s.pass(ctx, &sum); err != nil {
			return sum, err
		}
		s.o.progress("consuming, %d records, %.0f/s", sum.records, float64(sum.records)/sum.took.Seconds())
	}
	return sum, nil
}

// pass lets one group consume everything once. The group is paused until all members have joined.
func (s *groupRun) pass(ctx context.Context, sum *passTotals) error {
	c, err := s.newGroupWorkload(ctx, nil)
	if err != nil {
		return err
	}
	if _, err = c.pause(ctx, true); err == nil {
		err = c.join(ctx, s.conns)
	}
	if err == nil {
		err = c.consume(ctx, sum)
	}
	if err = errors.Join(err, c.close()); err != nil {
		return err
	}
	v, err := c.verify(ctx, s.acknowledged())
	s.verified.add(v)
	return err
}

// consume resumes the group and waits until everything is acknowledged.
func (c *groupWorkload) consume(ctx context.Context, sum *passTotals) error {
	began := time.Now()
	if _, err := c.pause(ctx, false); err != nil {
		return err
	}
	if err := c.finish(ctx, c.run.acknowledged(), c.run.o.ReadTimeout); err != nil {
		return err
	}
	sum.took += time.Since(began)
	sum.records += c.got.Load()
	sum.bytes += c.bytes.Load()
	return nil
}
