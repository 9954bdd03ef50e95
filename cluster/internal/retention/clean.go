package retention

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/cleaner"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// mergePoll is how often the cleaner looks whether a merge has ended.
const mergePoll = 50 * time.Millisecond

// backlogEvery is how often the leader looks whether compaction is behind. It is well below background.Lease.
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

	mu      sync.Mutex // held during passes
	cleaner cleaner.Cleaner
	term    uint64    // Guarded by mu. What the cleaner has found is valid only in this term.
	failed  bool      // Guarded by mu. The last step did, so slowing publishers would not help.
	looked  time.Time // Guarded by mu. At the backlog.
	segment uint64    // Guarded by mu. The active one, when the cleaner last looked for new topics.
}

// Run compacts at intervals, and at once while it is behind, until ctx ends.
func (c *Cleaning) Run(ctx context.Context) {
	next := time.Now().Add(c.Interval)
	for tick.Pause(ctx, min(backlogEvery, time.Until(next))) {
		if now := time.Now(); !now.Before(next) {
			next = now.Add(c.Interval)
		} else if !c.isBehind() {
			continue
		}
		if err := c.compact(ctx, false); err != nil && ctx.Err() == nil {
			c.Merger.Logger.Warn("a topic was not compacted; it is tried again", "error", err)
		}
	}
}

// isBehind is reportLocked between steps. If the eraser compacts, that reports by itself.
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
	if time.Since(c.looked) < backlogEvery {
		return false
	}

	c.looked = time.Now()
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
func (g *Cleaning) compact(ctx context.Context, unpaced bool) (err error) {
	g.mu.Lock()
	defer g.mu.Unlock()

	c := g.prepareLocked()
	c.Unpaced = unpaced
	for more := true; more && err == nil && g.leads(); {
		more, err = c.Step(ctx)
		g.failed = err != nil
	}

	if !g.leads() {
		return nil
	}
	return err
}

// prepareLocked returns the cleaner for this term.
func (g *Cleaning) prepareLocked() *cleaner.Cleaner {
	c, task := &g.cleaner, g.Merger.Log.Scheduler().Task(nil)
	c.Log = g.Merger.Log
	c.View = g.View
	c.NowMs = g.NowMs
	c.Propose = g.propose
	c.Merge = g.merge
	c.KeysMax, c.Yield = g.KeysMax, func() { g.reportLocked(); task.Yield() }
	c.HasManyAborted = g.HasManyAborted
	if term := g.Merger.Node.Leader().Get().Term; term != g.term {
		g.term, g.failed = term, false
		c.Reset()
	}
	return c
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
