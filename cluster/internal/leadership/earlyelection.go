package leadership

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/internal/transport"
	"github.com/waxwing-mq/waxwing/internal/background"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// Timeouts are raft's, all derived from one setting.
type Timeouts struct {
	Election time.Duration // a follower starts an election if the leader is silent for this long

	// Early is the same after the leader has closed its links. A leader that does not hear from a majority for this
	// long steps down. raft ties the two together, so the value weighs the pause of the followers that a leader
	// survives against the time of a failover.
	Early   time.Duration
	stagger time.Duration // delay between the attempts of two followers
}

// TimeoutsOf derives the timeouts from an election timeout.
func TimeoutsOf(election time.Duration) Timeouts {
	return Timeouts{election, election * 4 / 5, election / 25}
}

// earlyPause is the number of election timeouts for which closed links are ignored in the same term, so that a leader
// with unstable links causes no disruption.
const earlyPause = 10

// EarlyElection makes a follower start an election sooner when the leader has closed its links, as happens when its
// process ends (docs/internals/raft.md).
//
// It does not elect anybody by itself. It only shortens raft's timeouts on this node for a while: raft still wants a
// silence of Timeouts.Early, two heartbeats or more, and pre-vote refuses the node while a majority hears the leader.
type EarlyElection struct {
	Node      *raftnode.Node
	Transport *transport.Transport
	Timeouts  Timeouts
	Scheduler *background.Scheduler
	Count     prometheus.Counter // counts early attempts
	Logger    *slog.Logger

	requests sync.WaitGroup // the goroutines that Rank starts
}

// Run watches for the leader's last link to close, and then starts an early election. It returns when ctx ends.
func (e *EarlyElection) Run(ctx context.Context) {
	defer e.requests.Wait()

	// After one attempt, closed links are ignored for a while in the same term (earlyPause).
	var triedTerm uint64
	var ignoreUntil time.Time
	for {
		select {
		case <-e.Transport.Ended():
		case <-ctx.Done():
			return
		}

		l := e.Node.Leader().Get()
		leader := l.ID
		triedRecently := l.Term == triedTerm && time.Now().Before(ignoreUntil)
		if l.Self || !e.isDisconnected(leader) || triedRecently {
			continue
		}

		triedTerm = l.Term
		ignoreUntil = time.Now().Add(earlyPause * e.Timeouts.Election)

		// Without appends, background work would now run at full speed. The election needs a dozen fsyncs, one after the
		// other, and each would wait behind it.
		e.Scheduler.Suspend()

		// A living leader reconnects within the first half of the timeout. The second half is used to find the rank.
		if !e.awaitSilence(ctx, leader, e.Timeouts.Early/2) {
			continue
		}

		// Followers take turns by rank, so that they do not split the vote.
		rank := time.Duration(e.Rank(leader, time.Until(e.Node.Raft().LastContact().Add(e.Timeouts.Early))))
		if e.awaitSilence(ctx, leader, e.Timeouts.Early+rank*e.Timeouts.stagger) {
			e.shortenTimeouts(ctx, leader)
		}
	}
}

// isDisconnected says whether a node still counts as leader and has no link to this node any more.
func (e *EarlyElection) isDisconnected(leader string) bool {
	return leader != "" && e.Node.Leader().Get().ID == leader && e.Transport.Open(leader) == 0
}

// awaitSilence waits until this node has heard nothing of the leader for d. It returns false if the leader is back.
func (e *EarlyElection) awaitSilence(ctx context.Context, leader string, d time.Duration) bool {
	for {
		left := time.Until(e.Node.Raft().LastContact().Add(d))
		if left <= 0 || !e.isDisconnected(leader) {
			return e.isDisconnected(leader)
		}
		if !tick.Pause(ctx, left) {
			return false
		}
	}
}

// Rank returns this node's position, from 0, in the order in which followers start their elections. A node with a
// shorter log comes first, then the lower ID. Rank waits at most wait for the other nodes' answers.
//
// The best candidate comes last because of pre-vote. A node refuses all candidates until its own timeout has passed,
// and always refuses those with a shorter log. So the last node finds all others willing, and wins at its first
// attempt.
func (e *EarlyElection) Rank(leader string, wait time.Duration) (rank int) {
	own := e.Node.Raft().LastIndex()
	others := raftnode.Without(raftnode.Without(e.Node.Voters(), leader), e.Node.ID())
	comesFirst := make(chan bool, len(others))
	for _, s := range others {
		e.requests.Go(func() {
			last, err := e.Transport.LastIndex(s)
			if err != nil {
				last = own // the ID alone decides
			}
			comesFirst <- last < own || last == own && string(s.ID) < e.Node.ID()
		})
	}

	late := time.After(wait)
	for range others {
		select {
		case first := <-comesFirst:
			if first {
				rank++
			}
		case <-late:
			return rank
		}
	}

	return rank
}

// shortenTimeouts shortens raft's timeouts until another node leads, or for two election timeouts.
func (e *EarlyElection) shortenTimeouts(ctx context.Context, leader string) {
	e.Logger.Info("the leader has closed its links: asking to be elected", "leader", leader, "silent",
		time.Since(e.Node.Raft().LastContact()).Round(time.Millisecond))
	e.Count.Inc()
	setTimeouts(e.Node, e.Logger, e.Timeouts.Early, e.Timeouts.Early)
	defer setTimeouts(e.Node, e.Logger, e.Timeouts.Election, e.Timeouts.Election)

	ctx, cancel := context.WithTimeout(ctx, 2*e.Timeouts.Election)
	defer cancel()

	for l := range e.Node.Leader().Changes(ctx) {
		if l.ID != "" && l.ID != leader {
			return
		}
	}
}

// setTimeouts changes raft's timeouts while it runs. raft applies a shorter one at once.
func setTimeouts(node *raftnode.Node, log *slog.Logger, heartbeat, election time.Duration) {
	r := node.Raft()
	c := r.ReloadableConfig()
	c.HeartbeatTimeout = heartbeat
	c.ElectionTimeout = election
	if err := r.ReloadConfig(c); err != nil {
		log.Error("Raft's timeouts were not changed, so elections may be slower or more frequent; report this bug",
			"error", err)
	}
}
