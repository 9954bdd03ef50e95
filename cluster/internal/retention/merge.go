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
func (g *Merger) Run(ctx context.Context) {
	var unsorted time.Time // since when a sort waits; zero = none does
	for ctx.Err() == nil {
		leader, changed := g.Node.Leader().Watch()
		again := mergeRetry
		if leader.Ready {
			proposed, err := g.Step(ctx)
			if err == nil && !proposed {
				switch m, waited := g.Log.PlanSort(g.Expiring()), time.Since(unsorted); {
				case m == nil:
					unsorted = time.Time{}
				case unsorted.IsZero():
					unsorted = time.Now()
					again = time.Second
				case waited < time.Second || waited < sortDelayMax && g.Log.Scheduler().Rate() >= busyBytesPerSecond:
					again = time.Second
				default:
					unsorted = time.Time{}
					_, err = g.propose(ctx, always(func() *plan.Merge { return g.Log.PlanSort(g.Expiring()) }))
				}
			}
			if err != nil && ctx.Err() == nil {
				g.Logger.Warn("a merge was not proposed; it is tried again", "error", err)
			}
		}
		select {
		case <-g.Log.CompactionSignal():
		case <-changed:
		case <-time.After(again):
		case <-ctx.Done():
		}
	}
}

// Step proposes the next deletion, or merge that frees space, and reports whether there was one.
func (g *Merger) Step(ctx context.Context) (bool, error) {
	m, err := g.propose(ctx, always(func() *plan.Merge { return g.Log.PlanMerge(g.Expiring()) }))
	return m != nil, err
}

// planner plans a merge on the current layout; nil = there is nothing to do. With storage.ErrTryLater it must wait for
// another merge.
type planner func() (*plan.Merge, error)

func always(next func() *plan.Merge) planner {
	return func() (*plan.Merge, error) { return next(), nil }
}

// propose plans a merge and proposes it. It returns storage.ErrTryLater if another merge was first after all: one whose
// outcome was unknown.
func (g *Merger) propose(ctx context.Context, next planner) (*plan.Merge, error) {
	g.once.Do(func() { g.planning = make(chan struct{}, 1) })
	select {
	case g.planning <- struct{}{}:
		defer func() { <-g.planning }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	m, err := next()
	if m == nil || err != nil {
		return nil, err
	}
	r, _, err := g.Propose(ctx, state.Encode((*state.Merge)(m)))
	switch {
	case err != nil || r.Status.Done():
		return m, err
	case g.View().Layout().Generation >= m.Output.Generation:
		return m, storage.ErrTryLater
	}
	return m, errors.New(r.Text)
}

// rewrite is propose that waits for its turn, and until this node has carried the merge out. It calls waiting now and
// then, which may end it with an error.
func (g *Merger) rewrite(ctx context.Context, next planner, waiting func() error) error {
	var m *plan.Merge
	for {
		err, done := waiting(), false
		if err == nil && m == nil {
			if m, err = g.propose(ctx, next); errors.Is(err, storage.ErrTryLater) {
				m, err = nil, nil
			} else if m == nil {
				return err
			}
		}
		if err == nil && m != nil {
			done, err = g.Log.Merged(m.Output)
		}
		if done || err != nil || !tick.Pause(ctx, mergePoll) {
			return cmp.Or(err, ctx.Err())
		}
	}
}
