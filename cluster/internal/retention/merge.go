package retention

import (
	"context"
	"log/slog"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

const (
	mergeRetry = 10 * time.Second // between two plans if nothing happens

	// Sorting only makes reads faster, so it waits while the foreground is busy, but not longer than sortDelayMax.
	busyBytesPerSecond = 4 << 20
	sortDelayMax       = 30 * time.Second
)

// Merger proposes the merges and deletions of segments, if this node leads. Every replica carries them out.
type Merger struct {
	Log          *storage.Log
	Node         *raftnode.Node
	Propose      ProposeFunc
	AppliedBytes func() uint64           // of all entries so far
	Expiring     func() storage.Expiring // Forecast.Expiring
	Logger       *slog.Logger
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
					unsorted, again = time.Now(), time.Second
				case waited < time.Second || waited < sortDelayMax && g.Log.Scheduler().Rate() >= busyBytesPerSecond:
					again = time.Second
				default:
					unsorted = time.Time{}
					_, err = g.propose(ctx, m)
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
	return g.propose(ctx, g.Log.PlanMerge(g.Expiring()))
}

func (g *Merger) propose(ctx context.Context, m *plan.Merge) (bool, error) {
	if m == nil {
		return false, nil
	}
	r, _, err := g.Propose(ctx, state.Encode((*state.Merge)(m)))
	if err == nil && !r.Status.Done() {
		g.Logger.Info("a merge was refused; it is planned again", "reason", r.Text)
	}
	return true, err
}
