package retention

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/cleaner"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// mergePoll is how often the cleaner looks whether a merge has ended.
const mergePoll = 50 * time.Millisecond

var errNotLeader = errors.New("this node no longer leads")

// Cleaning compacts topics, if this node leads. It has its own goroutine, because its passes may take minutes.
type Cleaning struct {
	Merger   *Merger
	View     func() *state.View
	NowMs    func() int64 // log time
	Interval time.Duration
	KeysMax  int // as in cleaner.Cleaner

	mu      sync.Mutex // held during passes
	cleaner cleaner.Cleaner
	term    uint64 // Guarded by mu. What the cleaner has found is valid only in this term.
}

// Run compacts at intervals until ctx ends.
func (g *Cleaning) Run(ctx context.Context) {
	for range tick.Every(ctx, g.Interval) {
		if err := g.compact(ctx, false); err != nil && ctx.Err() == nil {
			g.Merger.Logger.Warn("a topic was not compacted; it is tried again", "error", err)
		}
	}
}

// compact makes the passes and merges that are due, as long as this node leads.
func (g *Cleaning) compact(ctx context.Context, unpaced bool) (err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	c := &g.cleaner
	c.Log, c.View, c.NowMs, c.Propose, c.Merge, c.Unpaced = g.Merger.Log, g.View, g.NowMs, g.propose, g.merge, unpaced
	c.KeysMax = g.KeysMax
	if term := g.Merger.Node.Leader().Get().Term; term != g.term {
		g.term = term
		c.Reset()
	}
	for more := true; more && err == nil && g.leads(); {
		more, err = c.Step(ctx)
	}
	if !g.leads() {
		return nil
	}
	return err
}

func (g *Cleaning) leads() bool {
	leader := g.Merger.Node.Leader().Get()
	return leader.Ready && leader.Term == g.term
}

func (g *Cleaning) propose(ctx context.Context, cmd []byte) error {
	r, _, err := g.Merger.Propose(ctx, cmd)
	if err == nil && !r.Status.Done() {
		return errors.New(r.Text)
	}
	return err
}

// merge removes records from a segment, and waits until this node has done so.
func (g *Cleaning) merge(ctx context.Context, segment uint64, list plan.Removals, tombstones bool) error {
	var m *plan.Merge
	err := g.await(ctx, func() (_ bool, err error) {
		if m, err = g.Merger.Log.PlanRemoval(segment, list, tombstones); m != nil {
			err = g.propose(ctx, state.Encode((*state.Merge)(m)))
		}
		return m != nil, err
	})
	if err != nil {
		return err
	}
	return g.await(ctx, func() (bool, error) { return g.Merger.Log.Merged(m.Output) })
}

func (g *Cleaning) await(ctx context.Context, done func() (bool, error)) error {
	for g.leads() {
		if ok, err := done(); ok || err != nil {
			return err
		}
		if !tick.Pause(ctx, mergePoll) {
			return ctx.Err()
		}
	}
	return errNotLeader
}
