package retention

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/logtime"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// Retention applies the limits of topics: age (by log time), bytes and records. It also trims queues, and drops
// abandoned imports.
type Retention struct {
	Log     *storage.Log
	Node    *raftnode.Node
	View    func() *state.View
	Clock   *logtime.Clock
	Propose ProposeFunc

	Reserve  *raftlog.Reserve // disk space for the raft log
	Interval time.Duration
	Logger   *slog.Logger
}

// Run applies the limits at intervals until ctx ends. It also keeps the disk space of the raft log in reserve.
func (r *Retention) Run(ctx context.Context) {
	for range tick.Every(ctx, r.Interval) {
		if err := r.Apply(ctx); err != nil {
			r.Logger.Warn("applying retention failed", "error", err)
		}
		if err := r.Reserve.Refill(r.Log.Space()); err != nil {
			r.Logger.Warn("a full disk may end this node", "error", err)
		}
	}
}

// Apply proposes new low offsets, if this node leads. Every replica deletes the records when it applies the command.
// Partitions with damaged data are skipped and reported.
func (r *Retention) Apply(ctx context.Context) error {
	if !r.Node.Leader().AwaitReady(ctx) {
		return nil
	}

	// Many partitions share one command. raise collects their offsets, and proposes whenever a command is full.
	var errs []error
	var lows []state.LowOffset
	propose := func() {
		if len(lows) == 0 {
			return
		}
		if _, _, err := r.Propose(ctx, state.Encode(&state.Trim{Offsets: lows})); err != nil {
			errs = append(errs, err)
		}
		lows = lows[:0]
	}

	raise := func(p *state.Partition, low topic.Offset) {
		if low > p.Low {
			lows = append(lows, state.LowOffset{Partition: p.ID, Low: low})
		}
		if len(lows) == state.TrimOffsetsMax {
			propose()
		}
	}

	// A queue drops everything before the first record that it still needs.
	view := r.View()
	for _, q := range view.Queues() {
		for _, id := range q.Partitions {
			p, _ := view.Partition(id)
			raise(&p, q.Needed(id)[0].From)
		}
	}

	nowMs := r.Clock.NowMs()
	view.Topics("", func(t *state.Topic) bool {
		if t.Spec.MaxAge == 0 && t.Spec.MaxBytes == 0 && t.Spec.MaxRecords == 0 {
			return true
		}

		for _, id := range t.Partitions {
			p, _ := view.Partition(id)
			low, err := r.lowOffset(view, &t.Spec, &p, nowMs)
			if err != nil {
				errs = append(errs, fmt.Errorf("topic %s: %w", t.Name, err))
				continue
			}

			// Keep the records from the first open transaction on: no reader has had a chance to get them.
			raise(&p, min(low, view.Stable(id)))
		}

		return ctx.Err() == nil
	})

	propose()
	errs = append(errs, r.dropAbandonedImports(ctx, view, nowMs))
	return errors.Join(errs...)
}

// dropAbandonedImports aborts the imports that nobody goes on with, because they keep a name and disk space.
func (r *Retention) dropAbandonedImports(ctx context.Context, view *state.View, nowMs int64) error {
	for imp := range view.Imports() {
		if !view.IsAbandoned(imp, nowMs) {
			continue
		}

		result, _, err := r.Propose(ctx, state.Encode(&state.AbortImport{ID: imp.ID, Name: imp.Name}))
		if err != nil {
			return fmt.Errorf("drop the restore of topic %s: %w", imp.Name, err)
		}
		if result.Status.Done() {
			r.Logger.Warn("the restore of a topic was dropped after a day without progress", "topic", imp.Name, "by", imp.By)
		}
	}

	return nil
}

// lowOffset returns the first offset that a topic's limits keep. The strictest limit wins.
func (r *Retention) lowOffset(view *state.View, spec *state.Spec, p *state.Partition, nowMs int64) (low topic.Offset,
	err error) {
	if p.Low == p.Next {
		return p.Low, nil
	}
	if spec.MaxRecords > 0 && uint64(p.Next-p.Low) > spec.MaxRecords {
		low = p.Next - topic.Offset(spec.MaxRecords)
	}

	if beforeMs := view.ExpiryMs(nowMs, spec.MaxAge); spec.MaxAge > 0 && beforeMs > 0 {
		at, err := r.Log.LowOffsetByAge(p.ID, beforeMs)
		if err != nil {
			return 0, err
		}
		low = max(low, at)
	}

	if spec.MaxBytes > 0 {
		at, err := r.Log.LowOffsetBySize(p.ID, spec.MaxBytes)
		if err != nil {
			return 0, err
		}
		low = max(low, at)
	}
	return low, nil
}
