package leadership

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/internal/transport"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// Timeouts are raft's, all derived from one setting.
type Timeouts struct {
	Election time.Duration // a follower starts an election if the leader is silent for this long

	// Early is the same after the leader has closed its links. A leader that does not hear from a majority for this
	// long steps down.
	Early   time.Duration
	stagger time.Duration // between two followers
}

// TimeoutsOf derives the timeouts from an election timeout.
func TimeoutsOf(election time.Duration) Timeouts {
	return Timeouts{election, election / 2, election / 20}
}

// earlyPause is the number of election timeouts for which closed links are ignored in the same term, so that a leader
// with unstable links causes no disruption.
const earlyPause = 10

// EarlyElection makes a follower start an election sooner when the leader has closed its links, as happens when its
// process ends (docs/decisions/0078).
//
// It does not elect anybody by itself. It only shortens raft's timeouts on this node for a while: raft still wants a
// silence of Timeouts.Early, two heartbeats or more, and pre-vote refuses the node while a majority hears the leader.
type EarlyElection struct {
	Node      *raftnode.Node
	Transport *transport.Transport
	Timeouts  Timeouts
	Count     prometheus.Counter // of early attempts
	Logger    *slog.Logger

	requests sync.WaitGroup // of Rank
}

// Run waits for closed links until ctx ends.
func (e *EarlyElection) Run(ctx context.Context) {
	defer e.requests.Wait()
	var term uint64
	var until time.Time
	for {
		select {
		case <-e.Transport.Ended():
		case <-ctx.Done():
			return
		}

		l := e.Node.Leader().Get()
		leader, now := l.ID, l.Term
		if l.Self || !e.isDisconnected(leader) || now == term && time.Now().Before(until) {
			continue
		}

		term, until = now, time.Now().Add(earlyPause*e.Timeouts.Election)
		if !e.awaitSilence(ctx, leader, e.Timeouts.Early/2) {
			continue
		}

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

// Rank returns the position of this node among the leader's possible successors, from 0. A node with less of the log
// comes first, then the lower ID. Pre-vote requires that order: a node refuses others as long as it counts on the
// leader, which is until its own turn, and it refuses nodes that have less than itself. So the last one is elected at
// its first attempt. Rank waits for answers no longer than wait.
func (e *EarlyElection) Rank(leader string, wait time.Duration) (rank int) {
	own := e.Node.Raft().LastIndex()
	others := raftnode.Without(raftnode.Without(e.Node.Voters(), leader), e.Node.ID())
	comesFirst := make(chan bool, len(others))
	for _, s := range others {
		e.requests.Go(func() {
			last, err := e.Transport.LastIndex(s)
			if err != nil {
				last = own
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
	e.setTimeouts(e.Timeouts.Early)
	defer e.setTimeouts(e.Timeouts.Election)

	ctx, cancel := context.WithTimeout(ctx, 2*e.Timeouts.Election)
	defer cancel()

	for l := range e.Node.Leader().Changes(ctx) {
		if l.ID != "" && l.ID != leader {
			return
		}
	}
}

// setTimeouts changes raft's timeouts while it runs. raft applies a shorter one at once.
func (e *EarlyElection) setTimeouts(d time.Duration) {
	r := e.Node.Raft()
	c := r.ReloadableConfig()
	c.HeartbeatTimeout = d
	c.ElectionTimeout = d
	if err := r.ReloadConfig(c); err != nil {
		e.Logger.Error("raft's timeouts were not changed", "error", err)
	}
}
