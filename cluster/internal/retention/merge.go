package retention

import (
	"context"
	"log/slog"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

const (
	mergeRetry = time.Minute // between two plans if nothing happens

	// Sorting only makes reads faster, so it yields to publishers. It waits for a second in which little is written, but
	// not longer than sortDelayMax.
	quietBytesPerSecond = 4 << 20
	sortDelayMax        = 30 * time.Second
)

// Merger proposes the merges and deletions of segments, if this node leads. Every replica carries them out.
type Merger struct {
	Log          *storage.Log
	Node         *raftnode.Node
	Propose      ProposeFunc
	AppliedBytes func() uint64 // of all entries so far
	Logger       *slog.Logger
}

// Run proposes merges until ctx ends.
func (g *Merger) Run(ctx context.Context) {
	var waited time.Duration // for a quiet second
	for ctx.Err() == nil {
		leader, changed := g.Node.Leader().Watch()
		if leader.Ready {
			proposed, err := g.Step(ctx)
			if err == nil && !proposed && g.Log.PlanSort() != nil {
				if !g.awaitQuiet(ctx, &waited) {
					continue
				}
				waited = 0
				_, err = g.propose(ctx, g.Log.PlanSort())
			}
			if err != nil && ctx.Err() == nil {
				g.Logger.Warn("a merge was not proposed; it is tried again", "error", err)
			}
		}
		select {
		case <-g.Log.CompactionSignal():
		case <-changed:
		case <-time.After(mergeRetry):
		case <-ctx.Done():
		}
	}
}

// Step proposes the next deletion, or merge that frees space, and reports whether there was one.
func (g *Merger) Step(ctx context.Context) (bool, error) { return g.propose(ctx, g.Log.PlanMerge()) }

// awaitQuiet waits until a segment may be sorted. It returns false if other merges may be due first.
func (g *Merger) awaitQuiet(ctx context.Context, waited *time.Duration) bool {
	before := g.AppliedBytes()
	for range tick.Every(ctx, time.Second) {
		now := g.AppliedBytes()
		if *waited += time.Second; now-before < quietBytesPerSecond || *waited >= sortDelayMax {
			return true
		}
		select {
		case <-g.Log.CompactionSignal():
			return false
		default:
			before = now
		}
	}
	return false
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
