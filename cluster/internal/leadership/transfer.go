package leadership

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/control"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/internal/transport"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

const (
	transferTimeout = 3 * time.Second       // raft itself gives up an attempt after an election timeout
	transferPause   = 50 * time.Millisecond // between two attempts

	candidateTimeout = 2 * time.Second
	candidatePause   = 10 * time.Millisecond // between two checks of the progress of a candidate
)

// ErrNoVoter says that no other voter answers.
var ErrNoVoter = errors.New("no other voter responds")

// Choice says which nodes may become leader.
type Choice bool

// Choices. A leader that stops takes a node whose disk is full if there is no better one.
const (
	AnyVoter    Choice = false
	OnlyHealthy Choice = true
)

// Lock is a mutex for changes of members and transfers on the leader. It is a semaphore of size 1.
type Lock chan struct{}

// NewLock makes a lock that is free.
func NewLock() Lock { return make(Lock, 1) }

// Acquire waits for the lock until ctx ends.
func (l Lock) Acquire(ctx context.Context) error {
	select {
	case l <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Release releases the lock.
func (l Lock) Release() { <-l }

// Transferer transfers leadership from this node to another one.
//
// raft stops taking writes when a transfer begins, and may take 10 s to notice that the other node does not answer. So
// a candidate is checked first, while everything goes on: it must answer, follow this node, and have got entries just
// now (docs/internals/raft.md).
type Transferer struct {
	Node     *raftnode.Node
	Control  *control.Client     // nil = raft chooses the node (tests)
	Progress *transport.Progress // of other nodes
	Logger   *slog.Logger
}

// Transfer makes node the leader, or any suitable voter if node is "". If none is suitable, nothing changes.
func (t *Transferer) Transfer(ctx context.Context, node string, which Choice) error {
	if t.Control == nil {
		t.Node.Leader().BeginTransfer()
		return raftnode.AwaitFor(ctx, transferTimeout, t.Node.Raft().LeadershipTransfer())
	}

	voters := slices.DeleteFunc(t.otherVoters(), func(s raft.Server) bool { return node != "" && string(s.ID) != node })
	return t.transferToOneOf(ctx, voters, which)
}

func (t *Transferer) transferToOneOf(ctx context.Context, voters []raft.Server, which Choice) error {
	to, err := t.chooseSuccessor(ctx, voters, which)
	if err != nil {
		return err
	}

	t.Node.Leader().BeginTransfer()
	err = raftnode.AwaitFor(ctx, transferTimeout, t.Node.Raft().LeadershipTransferToServer(to.ID, to.Address))
	if err == nil {
		return nil
	}

	// raft also reports a timeout if the successor has long won, and only this node's disk is slow to store the term.
	state, stateErr := t.Control.State(ctx, to.Address)
	if stateErr == nil && state.Figures.Leader == string(to.ID) {
		return nil
	}
	return err
}

// StepDown makes another node lead, if this one does and there are others, so that they need not wait for a timeout. It
// returns once this node knows the new leader, which takes milliseconds. It gives up after transferTimeout, when ctx
// ends, or when no other voter answers any more: all are being stopped together. Meanwhile this node continues to
// serve.
func (t *Transferer) StepDown(ctx context.Context) {
	if !t.Node.IsLeader() || len(t.otherVoters()) == 0 {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, transferTimeout)
	defer cancel()

	for ctx.Err() == nil && t.Node.IsLeader() {
		if err := t.try(ctx); errors.Is(err, ErrNoVoter) || err != nil && t.Control == nil {
			t.Logger.Info("leadership is not transferred: no other voter responds")
			return
		}
	}

	for l := range t.Node.Leader().Changes(ctx) {
		if l.ID != "" && !l.Self {
			t.Logger.Info("leadership transferred", "leader", l.ID)
			return
		}
	}
	t.Logger.Warn("leadership was not transferred in time; the other nodes elect a leader once this one has stopped")
}

func (t *Transferer) otherVoters() []raft.Server {
	return raftnode.Without(t.Node.Voters(), t.Node.ID())
}

// try makes one attempt, and pauses if it failed.
func (t *Transferer) try(ctx context.Context) error {
	err := t.Transfer(ctx, "", AnyVoter)
	if err == nil || errors.Is(err, ErrNoVoter) {
		return err
	}
	t.Logger.Info("leadership was not transferred; retrying", "error", err)
	tick.Pause(ctx, transferPause)
	return err
}

// candidate is a voter that was asked whether it can lead.
type candidate struct {
	raft.Server
	answered bool
	slowDisk bool
	err      error // why it cannot lead; nil = it can
}

// chooseSuccessor finds one of the voters that can lead now. It checks all at once, and takes the first that passes. A
// node with a slow disk is taken only if no other passes. After those comes, with AnyVoter, a node whose disk is full.
func (t *Transferer) chooseSuccessor(ctx context.Context, voters []raft.Server, which Choice) (raft.Server, error) {
	var requests sync.WaitGroup
	defer requests.Wait()

	ctx, cancel := context.WithTimeoutCause(ctx, candidateTimeout,
		errors.New("it did not get the newest entries in time"))
	defer cancel() // runs before the wait above, and ends the remaining checks

	answers := make(chan candidate, len(voters))
	for _, s := range voters {
		requests.Go(func() { answers <- t.check(ctx, s) })
	}

	answered := false
	var slow, full *raft.Server
	var errs []error
	for range voters {
		c := <-answers
		if c.err == nil && c.slowDisk {
			slow = &c.Server
			continue
		}
		if c.err == nil {
			return c.Server, nil
		}

		answered = answered || c.answered
		if errors.Is(c.err, errDiskFull) {
			full = &c.Server
		}
		errs = append(errs, fmt.Errorf("node %s cannot lead: %w", c.ID, c.err))
	}

	if slow != nil {
		return *slow, nil
	}

	// The disk is checked last, so a node with a full disk has passed all other checks.
	if full != nil && which == AnyVoter {
		return *full, nil
	}

	// ErrNoVoter tells StepDown that further attempts are useless.
	if !answered {
		errs = append(errs, ErrNoVoter)
	}
	return raft.Server{}, errors.Join(errs...)
}

// check asks a voter whether it can lead.
func (t *Transferer) check(ctx context.Context, s raft.Server) (c candidate) {
	c.Server = s
	last := t.Node.Raft().LastIndex()
	round := t.Progress.StartMatchRound()
	state, err := t.Control.FollowerState(ctx, s.Address)
	switch {
	case err != nil:
		c.err = fmt.Errorf("it does not respond: %w", err)
		return c
	case state.Figures.Leader != t.Node.ID():
		c.err = errors.New("it does not follow this node")
	default:
		c.err = t.awaitEntries(ctx, string(s.ID), last, round)
	}

	if c.err == nil {
		c.err = checkDisk(&state.Figures)
	}

	c.answered = true
	c.slowDisk = state.Figures.SlowDisk
	return c
}

// awaitEntries waits until a node has confirmed the log up to last, in answer to a request of this round or a later
// one. raft sends a request at least every 100 ms, unless it is backing off after errors. A transfer would then have to
// wait for the back-off too, so the node is rightly passed over.
func (t *Transferer) awaitEntries(ctx context.Context, node string, last, round uint64) error {
	for {
		if t.Progress.Of(node).Matches(last, t.Node.Raft().CurrentTerm(), round) {
			return nil
		}
		if !tick.Pause(ctx, candidatePause) {
			return context.Cause(ctx)
		}
	}
}
