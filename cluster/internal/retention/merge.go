package retention

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/segmentstate"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

const (
	mergeRetry = 10 * time.Second // interval for planning if nothing wakes the merger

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
	AppliedBytes func() uint64           // total size of the entries applied so far
	Expiring     func() storage.Expiring // Forecast.Expiring
	Logger       *slog.Logger

	once sync.Once

	// planning is a lock that is held from planning a merge until its command is applied. Each merge takes the next
	// generation number, so two plans made at once would collide.
	planning chan struct{}
}

// Run proposes merges while this node leads, until ctx ends. Merges that free space come first. If there is none, it
// sorts a segment by topic.
func (m *Merger) Run(ctx context.Context) {
	var sortPendingSince time.Time // when a sort first became possible; zero if none is pending
	for ctx.Err() == nil {
		leader, changed := m.Node.Leader().Watch()
		pause := mergeRetry
		if leader.Ready {
			proposed, err := m.Step(ctx)
			if err == nil && !proposed {
				// A sort waits at least a second, and up to sortDelayMax while publishers are busy.
				switch merge, waited := m.Log.PlanSort(m.Expiring()), time.Since(sortPendingSince); {
				case merge == nil:
					sortPendingSince = time.Time{}
				case sortPendingSince.IsZero():
					sortPendingSince = time.Now()
					pause = time.Second
				case waited < time.Second || waited < sortDelayMax && m.Log.Scheduler().Rate() >= busyBytesPerSecond:
					pause = time.Second
				default:
					// Plan again under the lock, because the layout may have changed.
					sortPendingSince = time.Time{}
					_, err = m.propose(ctx, always(func() *plan.Merge { return m.Log.PlanSort(m.Expiring()) }))
				}
			}

			if err != nil && ctx.Err() == nil {
				m.Logger.Warn("a merge of segments could not be started; retrying; if this repeats, see: waxwing cluster status",
					"error", err)
			}
		}

		select {
		case <-m.Log.CompactionSignal():
		case <-changed:
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}
}

// Step proposes the next deletion, or merge that frees space, and reports whether there was one.
func (m *Merger) Step(ctx context.Context) (bool, error) {
	merge, err := m.propose(ctx, always(func() *plan.Merge { return m.Log.PlanMerge(m.Expiring()) }))
	return merge != nil, err
}

// planner plans a merge on the current layout, or returns nil if there is nothing to do. It returns storage.ErrTryLater
// if another merge must finish first.
type planner func() (*plan.Merge, error)

func always(next func() *plan.Merge) planner {
	return func() (*plan.Merge, error) { return next(), nil }
}

// propose plans a merge and proposes it. It returns storage.ErrTryLater if another merge has taken its generation
// number. Despite the lock, an earlier proposal with an unknown outcome can do that.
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

	r, _, err := m.Propose(ctx, state.Encode((*segmentstate.Merge)(merge)))
	switch {
	case err != nil || r.Status.Done():
		return merge, err
	case m.View().Layout().Generation >= merge.Output.Generation:
		return merge, storage.ErrTryLater
	}
	return merge, errors.New(r.Text)
}

// rewrite is like propose, but retries after storage.ErrTryLater, and waits until this node has carried out the merge.
// It calls waiting at each poll, and gives up if that returns an error.
func (m *Merger) rewrite(ctx context.Context, next planner, waiting func() error) error {
	var merge *plan.Merge
	for {
		err := waiting()
		if err == nil && merge == nil {
			if merge, err = m.propose(ctx, next); errors.Is(err, storage.ErrTryLater) {
				merge, err = nil, nil
			} else if merge == nil {
				return err
			}
		}

		done := false
		if err == nil && merge != nil {
			done, err = m.Log.Merged(merge.Output)
		}
		if done || err != nil || !tick.Pause(ctx, mergePoll) {
			return cmp.Or(err, ctx.Err())
		}
	}
}
