package logtime

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

const (
	// tolerance is how far two clocks may differ and still agree. It is well below identity.Backdate.
	tolerance = time.Minute

	compareInterval = 3 * time.Second // how long the clocks of other nodes count as known
)

// Comparer tells whether this node's wall clock agrees with those of the voters. Log time alone cannot tell: it is
// wrong for a long time after a long stop, or after most clocks were ahead (docs/internals/identity.md).
type Comparer struct {
	options Options
	isolate atomic.Bool // see Isolates
	isWrong atomic.Bool // in the last round of Run, this node's clock differed from the majority's

	turn   chan struct{} // Held while the voters are asked, so that many renewals share one round.
	latest round         // Guarded by turn.
}

// round holds what the voters have answered.
type round struct {
	ended    time.Time
	voters   int
	votes    bool // this node is one of the voters
	others   []reading
	untimely bool // this node has refused the certificate of a voter as not valid now
}

// reading is the wall clock of another node, and when it arrived. Elapsed time keeps it current.
type reading struct{ clock, at time.Time }

// NewComparer makes a comparer.
func NewComparer(o Options) *Comparer { return &Comparer{options: o, turn: make(chan struct{}, 1)} }

// Check returns an error if this node's wall clock disagrees with the majority. A node that reaches no majority cannot
// know, and passes.
func (c *Comparer) Check(ctx context.Context) error {
	if c.options.ClockOf == nil {
		return nil
	}

	r, err := c.recentRound(ctx)
	if err != nil {
		return err
	}
	return c.judge(&r)
}

// Isolates reports whether this node's wrong clock makes it refuse a voter's certificate. Then it should not lead.
func (c *Comparer) Isolates() bool { return c.isolate.Load() }

// AwaitsAcceptance reports whether the clocks are so far ahead of log time that only AcceptClocks advances it.
func (c *Comparer) AwaitsAcceptance(ctx context.Context) bool {
	ahead := duration(c.options.WallClock().UnixMilli() - c.options.Clock.NowMs())
	return ahead > StepMax && !c.isWrong.Load() && c.Check(ctx) == nil
}

// Run keeps Isolates current until ctx ends. It asks no other node while the wall clock is near log time.
func (c *Comparer) Run(ctx context.Context) {
	for range tick.Every(ctx, compareInterval) {
		if c.aheadOfLogTime().Abs() <= tolerance {
			c.isWrong.Store(false)
			c.isolate.Store(false)
			continue
		}

		r, err := c.recentRound(ctx)
		isWrong := err == nil && c.judge(&r) != nil
		c.isWrong.Store(isWrong)
		c.isolate.Store(isWrong && r.untimely)
	}
}

func (c *Comparer) judge(r *round) error {
	agree, disagree, ahead := r.count(c.options.WallClock())
	if agree > r.voters/2 {
		return nil
	}

	// If neither side has a majority, log time decides, because the last majority has steered it.
	if disagree <= r.voters/2 {
		ahead = c.aheadOfLogTime()
	}
	if ahead.Abs() <= tolerance {
		return nil
	}

	return fmt.Errorf("the clock of node %s differs from the majority's by %v; set it (docs/runbooks/clocks.md)",
		c.options.Node.ID(), ahead.Abs().Round(time.Minute))
}

// aheadOfLogTime returns how far the wall clock is ahead of log time, or 0 if no leader keeps log time current.
func (c *Comparer) aheadOfLogTime() time.Duration {
	logMs := c.options.Clock.NowMs()
	if logMs == 0 || c.options.Node.Leader().Get().ID == "" {
		return 0
	}
	return duration(c.options.WallClock().UnixMilli() - logMs)
}

// count compares the voters' clocks with this node's, which shows now. ahead is the distance from one that disagrees.
func (r *round) count(now time.Time) (agree, disagree int, ahead time.Duration) {
	if r.votes {
		agree++
	}

	for _, other := range r.others {
		distance := now.Sub(other.clock.Add(time.Since(other.at)))
		if distance.Abs() <= tolerance {
			agree++
		} else {
			disagree++
			ahead = distance
		}
	}
	return agree, disagree, ahead
}

func (r *round) confirms(now time.Time) bool {
	agree, _, _ := r.count(now)
	return agree > r.voters/2
}

// recentRound asks the voters, unless they have just confirmed the clock, or have answered while the caller waited.
func (c *Comparer) recentRound(ctx context.Context) (round, error) {
	called := time.Now()
	select {
	case c.turn <- struct{}{}:
	case <-ctx.Done():
		return round{}, context.Cause(ctx)
	}
	defer func() { <-c.turn }()

	confirmed := time.Since(c.latest.ended) < compareInterval && c.latest.confirms(c.options.WallClock())
	if confirmed || c.latest.ended.After(called) {
		return c.latest, nil
	}

	r := c.ask(ctx)
	if ctx.Err() != nil { // missing answers must not pass for a missing majority
		return round{}, context.Cause(ctx)
	}

	c.latest = r
	return r, nil
}

// ask reads the clocks of the other voters.
func (c *Comparer) ask(ctx context.Context) round {
	voters := c.options.Node.Voters()
	others := raftnode.Without(voters, c.options.Node.ID())
	r := round{voters: len(voters), votes: len(others) < len(voters)}

	var mu sync.Mutex
	askEach(ctx, others, lastAnswerWait, func(ctx context.Context, voter raft.Server) bool {
		clock, err := c.options.ClockOf(ctx, voter.Address)

		mu.Lock()
		defer mu.Unlock()

		if err != nil {
			r.untimely = r.untimely || identity.IsUntimely(err)
			return false
		}

		r.others = append(r.others, reading{clock: clock, at: time.Now()})
		return r.confirms(c.options.WallClock())
	})

	r.ended = time.Now()
	return r
}
