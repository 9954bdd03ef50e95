package readindex

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/waxwing-mq/waxwing/cluster/internal/logtime"
	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/internal/transport"
	"github.com/waxwing-mq/waxwing/cluster/leader"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

const (
	findTimeout    = 5 * time.Second       // for a search on any node
	findRetry      = 50 * time.Millisecond // between two attempts of a search
	confirmTimeout = 2 * time.Second       // for a confirmation; a leader without a majority steps down sooner
	confirmRetry   = time.Millisecond      // between repeated heartbeats of a confirmation
)

// ErrUnconfirmed says that no read index was found.
var ErrUnconfirmed = errors.New("no leader with a majority confirmed in time that this node is up to date")

// Point is what a leader confirmed at one moment.
type Point struct {
	Index               uint64 // the read index
	TimeMs              int64  // the leader's log time; 0 if it is not known
	propose.AuthVersion        // the policy and the revocation list that were in force
}

// Options of a Finder.
type Options struct {
	Node        *raftnode.Node
	Progress    *transport.Progress // nil = single node
	Links       *peer.Links         // nil = single node
	CurrentAuth func() (propose.AuthVersion, uint64)
	Applied     func() uint64 // the last entry that the state machine has applied
	Clock       *logtime.Clock
	Logger      *slog.Logger
	Registerer  prometheus.Registerer
}

// Finder finds read indexes: on any node from the leader, and on the leader by a confirmation of a majority.
type Finder struct {
	options  Options
	find     *Batcher // on every node
	confirm  *Batcher // on the leader
	link     atomic.Pointer[leaderLink]
	searches *prometheus.CounterVec // by result
	lag      lagMeter
}

// New makes a finder. Run keeps it going.
func New(o Options) *Finder {
	f := &Finder{options: o, lag: lagMeter{applied: o.Applied}}
	f.searches = promauto.With(o.Registerer).NewCounterVec(prometheus.CounterOpts{Name: "waxwing_read_index_total",
		Help: "Read index lookups for linearizable reads: found or failed. Many reads share one."}, []string{"result"})
	for _, result := range []string{"found", "failed"} {
		f.searches.WithLabelValues(result)
	}

	f.find = NewBatcher(f.findPoint)
	f.confirm = NewBatcher(f.confirmPoint)
	return f
}

// Run serves Get and requests of other nodes until ctx ends.
func (f *Finder) Run(ctx context.Context) {
	var wg sync.WaitGroup
	wg.Go(func() { f.confirm.Run(ctx) })
	if f.options.Links != nil {
		wg.Go(func() { f.linkLoop(ctx) })
	}
	f.find.Run(ctx)
	wg.Wait()
}

// Get returns a point that a leader confirmed after the call began. Calls at the same time share a search. Without a
// majority it fails within 10 s, with ErrUnconfirmed.
func (f *Finder) Get(ctx context.Context) (Point, error) { return f.find.Get(ctx) }

// Lag returns how long this node has known of a committed entry that it has not applied, or 0 if it knows of none. It
// learns of such entries through Get, so the true time can be longer by the interval between two calls.
func (f *Finder) Lag() time.Duration { return f.lag.lag() }

// findPoint makes one search and counts it.
func (f *Finder) findPoint(ctx context.Context) (Point, error) {
	point, err := f.askUntilKnown(ctx)
	if err != nil {
		f.searches.WithLabelValues("failed").Inc()
		return point, err
	}

	f.searches.WithLabelValues("found").Inc()
	f.lag.note(point.Index)

	// In an idle cluster, the last entry is older than log time. A node that is behind may still lack a jump, though.
	if f.options.Applied() >= point.Index {
		f.options.Clock.Advance(point.TimeMs)
	}
	return point, nil
}

// askUntilKnown asks the current leader, and tries again until there is an answer.
func (f *Finder) askUntilKnown(ctx context.Context) (Point, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, findTimeout, errors.New("it took too long"))
	defer cancel()

	for {
		l, changed := f.options.Node.Leader().Watch()
		point, err := f.ask(ctx, l)
		if err == nil {
			return point, nil
		}

		select {
		case <-changed:
		case <-time.After(findRetry):
		case <-ctx.Done():
			return Point{}, fmt.Errorf("%w: %w", ErrUnconfirmed, err)
		}
	}
}

// ask asks a leader.
func (f *Finder) ask(ctx context.Context, l leader.Info) (Point, error) {
	switch {
	case l.Self:
		return f.confirm.Get(ctx)
	case l.ID != "":
		return f.askRemote(ctx, l.ID)
	}
	return Point{}, errors.New("this node knows of no leader")
}

// confirmPoint finds the read index on the leader. It reads the commit index, and then confirms that a majority still
// follows this node. So no other leader can have acknowledged anything beyond that index before the call.
func (f *Finder) confirmPoint(ctx context.Context) (p Point, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, confirmTimeout, errors.New("no majority responded in time"))
	defer cancel()

	node := f.options.Node
	term := node.Raft().CurrentTerm()

	// Until a new leader is Ready, its commit index may lack entries that earlier leaders have committed.
	if !node.Leader().AwaitReady(ctx) {
		return p, propose.ErrNotLeader
	}

	p.AuthVersion, _ = f.options.CurrentAuth()
	p.TimeMs = f.options.Clock.NowMs() // before the index, which must include any jump
	index := node.CommitIndex()
	round := f.startRound()

	// VerifyLeader sends heartbeats at once, but may succeed on older answers. Repeat it until a majority has answered
	// requests of this round.
	for attempt := 1; ; attempt++ {
		if err := raftnode.AwaitFor(ctx, confirmTimeout, node.Raft().VerifyLeader()); err != nil {
			return p, fmt.Errorf("%w: %w", propose.ErrNotLeader, err)
		}
		if f.confirmed(term, round) {
			break
		}

		// A nonvoter's answer satisfies it too, so this loop would spin while only a nonvoter answers.
		if attempt > 1 && !tick.Pause(ctx, confirmRetry) {
			return p, fmt.Errorf("%w: %w", propose.ErrNotLeader, context.Cause(ctx))
		}
	}

	// The node may have lost and regained leadership meanwhile, and the index is from the earlier term.
	if node.Raft().CurrentTerm() != term {
		return p, propose.ErrNotLeader
	}

	// The index may be that of a no-op or barrier, which no state machine sees. Readers must not wait for it.
	p.Index = index
	if f.options.Applied() < index {
		p.Index = node.LastApplicable(index)
	}
	return p, nil
}

// startRound starts a round of requests to other nodes.
func (f *Finder) startRound() uint64 {
	if f.options.Progress == nil { // single node
		return 0
	}
	return f.options.Progress.StartRound()
}

// confirmed says whether a majority of the voters has followed this node in a term, by answers to requests of a round
// or a later one. raft's VerifyLeader is not enough: it also counts answers to earlier requests, and those of
// nonvoters.
func (f *Finder) confirmed(term, round uint64) bool {
	if f.options.Progress == nil { // single node
		return true
	}
	voters := f.options.Node.Voters()
	following := 0
	for _, s := range voters {
		if string(s.ID) == f.options.Node.ID() || f.options.Progress.Of(string(s.ID)).Follows(term, round) {
			following++
		}
	}
	return following > len(voters)/2
}
