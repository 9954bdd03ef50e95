package retention

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/backlog"
	"github.com/waxwing-mq/waxwing/cluster/internal/logtime"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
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

	needs groupstate.NeedsCache
	jobs  atomic.Pointer[map[jobKey]*jobCount] // the counts of the last round
}

// Run applies the limits at intervals until ctx ends. It also keeps the disk space of the raft log in reserve.
func (r *Retention) Run(ctx context.Context) {
	for range tick.Every(ctx, r.Interval) {
		if err := r.Apply(ctx); err != nil {
			r.Logger.Warn("applying retention failed, so old records stay longer; retrying; if this repeats, see: waxwing "+
				"cluster status", "error", err)
		}
		if err := r.Reserve.Refill(r.Log.Space()); err != nil {
			r.Logger.Warn("disk space for the Raft log could not be reserved, so a full disk may stop this node; check the disk",
				"error", err)
		}
	}
}

// Apply proposes new low offsets, if this node leads. Every replica deletes the records when it applies the command.
// Partitions with damaged data are skipped and reported.
func (r *Retention) Apply(ctx context.Context) error {
	if !r.Node.Leader().AwaitReady(ctx) {
		r.jobs.Store(nil)
		return nil
	}

	// Many partitions share one command. raise collects their offsets, and proposes whenever a command is full.
	var errs []error
	var lows []topicstate.LowOffset
	propose := func() {
		if len(lows) == 0 {
			return
		}
		if _, _, err := r.Propose(ctx, state.Encode(&state.Trim{Offsets: lows})); err != nil {
			errs = append(errs, err)
		}
		lows = lows[:0]
	}

	raise := func(p *topicstate.Partition, low topic.Offset) {
		if low > p.Low {
			lows = append(lows, topicstate.LowOffset{Partition: p.ID, Low: low})
		}
		if len(lows) == state.TrimOffsetsMax {
			propose()
		}
	}

	view := r.View()
	queues := r.needs.Get(&view.GroupView)

	jobs := &jobCounts{next: map[jobKey]*jobCount{}}
	if last := r.jobs.Load(); last != nil {
		jobs.last = *last
	}

	nowMs := r.Clock.NowMs()
	view.Topics("", func(t *topicstate.Topic) bool {
		if t.Spec.MaxAge == 0 && t.Spec.MaxBytes == 0 && t.Spec.MaxRecords == 0 && !t.Spec.Queue {
			return true
		}

		for _, id := range t.Partitions {
			p, _ := view.Partition(id)
			needs := queues[id]
			low, err := r.lowOffset(view, &t.Spec, &p, needs, jobs, nowMs)
			if err != nil {
				errs = append(errs, fmt.Errorf("topic %s: %w", t.Name, err))
			}

			// A queue drops everything before the first record that it still needs.
			if needs != nil {
				low = max(low, needs.Ranges[0].From)
			}

			// Keep the records from the first open transaction on: no reader has had a chance to get them.
			raise(&p, min(low, view.Stable(id)))
		}

		return ctx.Err() == nil
	})

	r.jobs.Store(&jobs.next)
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
			r.Logger.Warn("the restore of a topic was dropped after a day without progress; if you still need it, run "+
				"'waxwing topic restore' again", "topic", imp.Name, "by", imp.By)
		}
	}

	return nil
}

// lowOffset returns the first offset that a topic's limits keep. The strictest limit wins. needs is nil unless the
// topic is a queue that may delete finished jobs.
func (r *Retention) lowOffset(view *state.View, spec *protocol.TopicSpec, p *topicstate.Partition,
	needs *groupstate.Needs,
	jobs *jobCounts, nowMs int64) (_ topic.Offset, err error) {
	if p.Low == p.Next {
		return p.Low, nil
	}

	var byAge, byRecords, byBytes topic.Offset
	if beforeMs := view.ExpiryMs(nowMs, spec.MaxAge); spec.MaxAge > 0 && beforeMs > 0 {
		if byAge, err = r.Log.LowOffsetByAge(p.ID, beforeMs); err != nil {
			return 0, err
		}
	}

	// The limits of a queue that refuses publishes delete only what nobody but subscribers holds back.
	keepsJobs := spec.Queue && view.Has(feature.RefusingQueues)
	if keepsJobs && (needs == nil || needs.Certain == nil) {
		return byAge, nil
	}

	if spec.MaxRecords > 0 && uint64(p.Next-p.Low) > spec.MaxRecords {
		byRecords = p.Next - topic.Offset(spec.MaxRecords)
	}
	if spec.MaxBytes > 0 {
		if byBytes, err = r.Log.LowOffsetBySize(p.ID, spec.MaxBytes); err != nil {
			return 0, err
		}
	}

	if !spec.Queue {
		return max(byAge, byRecords, byBytes), nil
	}

	// In a queue only the needed jobs count. They are measured only for a limit that they may exceed.
	byJobs := func(needs *groupstate.Needs, isCertain bool) (topic.Offset, error) {
		low := byBytes
		question := jobQuestion{needs: needs, stored: topic.OffsetRange{From: p.Low, End: p.Next}}
		if spec.MaxRecords > 0 && uint64(needs.Count(p.Low, p.Next)) > spec.MaxRecords {
			question.maxRecords = spec.MaxRecords
			question.removedBelow = p.RemovedBelow
		}
		if needs.Count(byBytes, p.Next) < p.Next-byBytes && byBytes > needs.Ranges[0].From {
			question.maxBytes = spec.MaxBytes
			low = 0 // It has counted finished jobs.
		}
		if question.maxRecords == 0 && question.maxBytes == 0 {
			return low, nil
		}

		reader := &backlog.Reader{Log: r.Log, View: view, Partition: p.ID}
		measured, err := jobs.lowOffset(jobKey{p.ID, isCertain}, reader, question)
		return max(low, measured), err
	}

	low, err := byJobs(needs, false)
	if keepsJobs {
		return max(byAge, min(low, needs.Certain.Ranges[0].From)), err
	}
	if needs == nil || needs.Certain == nil || low <= needs.Certain.Ranges[0].From {
		return max(byAge, low), err
	}

	// Records that may be nobody's job must not push out one that is. Otherwise an identity that may only read the queue
	// could delete the dead jobs of others.
	certainLow, certainErr := byJobs(needs.Certain, true)
	return max(byAge, min(low, needs.Certain.First(certainLow))), errors.Join(err, certainErr)
}
