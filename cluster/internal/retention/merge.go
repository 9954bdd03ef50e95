package retention

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

const (
	mergeRetry = 10 * time.Second // between two plans if nothing happens

	// Sorting only makes reads faster, so it waits while the foreground is busy, but not longer than sortDelayMax.
	busyBytesPerSecond = 4 << 20
	sortDelayMax       = 30 * time.Second
)

// Merger proposes all merges and deletions of segments, if this node leads: its own, and those of compaction, erasure
// and a disk that is short of space. Every replica carries them out.
type Merger struct {
	Log          *storage.Log
	Node         *raftnode.Node
	View         func() *state.View
	Propose      ProposeFunc
	AppliedBytes func() uint64           // of all entries so far
	Expiring     func() storage.Expiring // Forecast.Expiring
	Logger       *slog.Logger

	once     sync.Once
	planning chan struct{} // cap 1. Full from a plan until its command is applied: each merge takes the next number.
}

// Run proposes merges until ctx ends.
func (m *Merger) Run(ctx context.Context) {
	var unsorted time.Time // since when a sort waits; zero = none does
	for ctx.Err() == nil {
		leader, changed := m.Node.Leader().Watch()
		again := mergeRetry
		if leader.Ready {
			proposed, err := m.Step(ctx)
			if err == nil && !proposed {
				switch merge, waited := m.Log.PlanSort(m.Expiring()), time.Since(unsorted); {
				case merge == nil:
					unsorted = time.Time{}
				case unsorted.IsZero():
					unsorted = time.Now()
					again = time.Second
				case waited < time.Second || waited < sortDelayMax && m.Log.Scheduler().Rate() >= busyBytesPerSecond:
					again = time.Second
				default:
					unsorted = time.Time{}
					_, err = m.propose(ctx, always(func() *plan.Merge { return m.Log.PlanSort(m.Expiring()) }))
				}
			}

			if err != nil && ctx.Err() == nil {
				m.Logger.Warn("a merge was not proposed; it is tried again", "error", err)
			}
		}

		select {
		case <-m.Log.CompactionSignal():
		case <-changed:
		case <-time.After(again):
		case <-ctx.Done():
		}
	}
}

// Step proposes the next deletion, or merge that frees space, and reports whether there was one.
func (m *Merger) Step(ctx context.Context) (bool, error) {
	merge, err := m.propose(ctx, always(func() *plan.Merge { return m.Log.PlanMerge(m.Expiring()) }))
	return merge != nil, err
}

// planner plans a merge on the current layout; nil = there is nothing to do. With storage.ErrTryLater it must wait for
// another merge.
type planner func() (*plan.Merge, error)

func always(next func() *plan.Merge) planner {
	return func() (*plan.Merge, error) { return next(), nil }
}

// propose plans a merge and proposes it. It returns storage.ErrTryLater if another merge was first after all: one whose
// outcome was unknown.
func (m *Merger) propose(ctx context.Context, next planner) (*plan.Merge, error) {
	m.once.Do(func() { m.planning = make(chan struct{}, 1) })
	select {
	case m.planning <- struct{}{}:
		defer func() { <-m.planning }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}

	merge, err := next()
	if merge == nil || err != nil {
		return nil, err
	}

	r, _, err := m.Propose(ctx, state.Encode((*state.Merge)(merge)))
	switch {
	case err != nil || r.Status.Done():
		return merge, err
	case m.View().Layout().Generation >= merge.Output.Generation:
		return merge, storage.ErrTryLater
	}
	return merge, errors.New(r.Text)
}

// rewrite is propose that waits for its turn, and until this node has carried the merge out. It calls waiting now and
// then, which may end it with an error.
func (m *Merger) rewrite(ctx context.Context, next planner, waiting func() error) error {
	var merge *plan.Merge
	for {
		err, done := waiting(), false
		if err == nil && merge == nil {
			if merge, err = m.propose(ctx, next); errors.Is(err, storage.ErrTryLater) {
				merge, err = nil, nil
			} else if merge == nil {
				return err
			}
		}

		if err == nil && merge != nil {
			done, err = m.Log.Merged(merge.Output)
		}
		if done || err != nil || !tick.Pause(ctx, mergePoll) {
			return cmp.Or(err, ctx.Err())
		}
	}
}
