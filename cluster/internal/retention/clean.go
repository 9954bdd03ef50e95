package retention

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/cleaner"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// mergePoll is the interval for checking whether a merge has ended.
const mergePoll = 50 * time.Millisecond

// backlogEvery is how often the leader checks whether compaction is behind. It is well below background.Lease, so that
// limits on publishers are renewed before they expire.
const backlogEvery = 250 * time.Millisecond

var errNotLeader = errors.New("this node no longer leads")

// Cleaning compacts topics, if this node leads. It has its own goroutine, because its passes may take minutes.
type Cleaning struct {
	Merger   *Merger
	View     func() *state.View
	NowMs    func() int64 // log time
	Interval time.Duration

	// As in cleaner.Cleaner.
	KeysMax        int
	HasManyAborted func() bool
	HasFullQuota   func(topic.Name) bool

	mu         sync.Mutex // held during passes
	cleaner    cleaner.Cleaner
	term       uint64    // Guarded by mu. What the cleaner has found is valid only in this term.
	failed     bool      // Guarded by mu. The last step failed, so throttling publishers would not help.
	reportedAt time.Time // Guarded by mu. When the backlog was last reported.
	segment    uint64    // Guarded by mu. The active segment at the last search for new topics.
}

// Run compacts at intervals, and at once while it is behind, until ctx ends.
func (c *Cleaning) Run(ctx context.Context) {
	next := time.Now().Add(c.Interval)
	for tick.Pause(ctx, min(tick.UntilMultiple(backlogEvery), time.Until(next))) {
		if now := time.Now(); !now.Before(next) {
			next = now.Add(c.Interval)
		} else if !c.isBehind() {
			continue
		}
		if err := c.compact(ctx, false); err != nil && ctx.Err() == nil {
			c.Merger.Logger.Warn("a topic was not compacted; retrying; if this repeats, see: waxwing cluster status",
				"error", err)
		}
	}
}

// isBehind calls reportLocked between steps. It does not wait for the lock: if the eraser is compacting, its pass
// reports the backlog.
func (c *Cleaning) isBehind() bool {
	if !c.Merger.Node.Leader().Get().Ready || !c.mu.TryLock() {
		return false
	}
	defer c.mu.Unlock()

	if segment := c.View().Segment(); segment != c.segment {
		c.segment = segment
		c.prepareLocked().Refresh()
	}
	return c.leads() && c.reportLocked()
}

// reportLocked tells the scheduler about the backlog, and reports whether the next step should begin at once.
func (c *Cleaning) reportLocked() bool {
	if time.Since(c.reportedAt) < backlogEvery {
		return false
	}

	c.reportedAt = time.Now()
	log := c.Merger.Log
	behind, limits := c.cleaner.Backlog(max(log.SegmentBytes(), storage.SegmentBytesEarly))
	if behind || c.cleaner.Overdue() {
		log.Scheduler().Hurry()
	}
	if c.failed {
		return false
	}

	for name, rate := range limits {
		log.Scheduler().Limit(string(name), rate)
	}
	return behind
}

// compact makes the passes and merges that are due, as long as this node leads.
func (c *Cleaning) compact(ctx context.Context, unpaced bool) (err error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	worker := c.prepareLocked()
	worker.Unpaced = unpaced
	for more := true; more && err == nil && c.leads(); {
		more, err = worker.Step(ctx)
		c.failed = err != nil
	}

	if !c.leads() {
		return nil // errors are expected after a loss of leadership
	}
	return err
}

// prepareLocked returns the cleaner for this term.
func (c *Cleaning) prepareLocked() *cleaner.Cleaner {
	worker := &c.cleaner
	worker.Log = c.Merger.Log
	worker.View = c.View
	worker.NowMs = c.NowMs
	worker.Propose = c.propose
	worker.Merge = c.merge
	worker.KeysMax = c.KeysMax
	worker.HasManyAborted = c.HasManyAborted
	worker.HasFullQuota = c.HasFullQuota

	task := c.Merger.Log.Scheduler().Task(nil)
	worker.Yield = func() {
		c.reportLocked()
		task.Yield()
	}

	// Another leader may have compacted since the last term.
	if term := c.Merger.Node.Leader().Get().Term; term != c.term {
		c.term, c.failed = term, false
		worker.Reset()
	}
	return worker
}

func (c *Cleaning) leads() bool {
	leader := c.Merger.Node.Leader().Get()
	return leader.Ready && leader.Term == c.term
}

func (c *Cleaning) propose(ctx context.Context, cmd []byte) error {
	r, _, err := c.Merger.Propose(ctx, cmd)
	if err == nil && !r.Status.Done() {
		return errors.New(r.Text)
	}
	return err
}

// merge removes records from a segment, and waits until this node has done so.
func (c *Cleaning) merge(ctx context.Context, segment uint64, list plan.Removals, tombstones bool) error {
	next := func() (*plan.Merge, error) { return c.Merger.Log.PlanRemoval(segment, list, tombstones) }
	return c.Merger.rewrite(ctx, next, func() error {
		if !c.leads() {
			return errNotLeader
		}
		c.reportLocked()
		return nil
	})
}
