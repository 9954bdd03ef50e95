package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/internal/state"
)

// Submit queues a command (package state) that a client has asked for, and returns; done gets its answer. The command
// goes to whichever node leads. auth is what the request was allowed under. Answers come in the order of Submit. The
// replica owns cmd from now on. Submit waits while the queue is full.
func (g *Replica) Submit(auth AuthVersion, cmd []byte, done Done) {
	g.SubmitRechecked(auth, nil, cmd, done)
}

// SubmitRechecked is Submit for a command that keeps its place if the leader has a newer policy or revocation list,
// and recheck allows it under these.
func (g *Replica) SubmitRechecked(auth AuthVersion, recheck Recheck, cmd []byte, done Done) {
	switch {
	case g.network.links == nil:
		g.Propose(cmd, done)
	case g.stall.isStalled():
		done(state.Result{}, 0, propose.RejectedBy(ErrStalled))
	case !state.NeedsNoVote(cmd, g.options.NodeID) && g.View().IsStandby(g.options.NodeID):
		done(state.Result{}, 0, propose.RejectedBy(fmt.Errorf("%w: %s", ErrNotLeader, propose.NoVote(g.options.NodeID))))
	default:
		g.queue.SubmitRechecked(auth, recheck, cmd, done)
	}
}

// mayForward says whether the leader takes a command from another node.
func (g *Replica) mayForward(node string, cmd []byte) bool {
	return state.NeedsNoVote(cmd, node) || g.network.directory.MayAdminister(node)
}

// Propose is Submit for a command that this node has decided on as leader. It is rejected if the node does not lead.
func (g *Replica) Propose(cmd []byte, done Done) {
	if g.stall.isStalled() {
		done(state.Result{}, 0, propose.RejectedBy(ErrStalled))
		return
	}
	g.queue.Propose(cmd, done)
}

// SubmitAndWait submits a command and waits for its answer. When ctx ends first the outcome is unknown, and
// a command that has not left this node yet is dropped: it could undo what its client does next, on another node.
func (g *Replica) SubmitAndWait(ctx context.Context, auth AuthVersion, cmd []byte) (state.Result, uint64, error) {
	r, index, err := propose.AwaitReply(ctx, func(done Done) { g.Submit(auth, cmd, done) })
	if err != nil && ctx.Err() != nil {
		g.queue.Withdraw(cmd, ctx.Err())
	}
	return r, index, err
}

// certainTimeout is how long Refuses waits for the leader.
const certainTimeout = 2 * time.Second

// Refuses reports whether a command is certain to fail, and with which result. Such a command need not enter the log.
// If the state of this node refuses it, Refuses first waits for everything that was acknowledged before the call. When
// in doubt, or if auth is out of date, it leaves the answer to Submit. A client cannot cut the wait short by leaving.
func (g *Replica) Refuses(auth AuthVersion, cmd []byte) (state.Result, bool) {
	if _, refused := g.fsm.machine.Try(cmd, g.LogTimeMs()); !refused {
		return state.Result{}, false
	}
	ctx, cancel := context.WithTimeout(context.Background(), certainTimeout)
	defer cancel()
	p, err := g.reads.Get(ctx)
	if err != nil || !g.SingleNode() && auth.OlderThan(p.AuthVersion) || g.WaitApplied(ctx, p.Index) != nil {
		return state.Result{}, false
	}
	return g.fsm.machine.Try(cmd, g.LogTimeMs())
}

// SubmitUnlessRefused is SubmitAndWait for a command that may be certain to fail. Its index is 0 then.
func (g *Replica) SubmitUnlessRefused(ctx context.Context, auth AuthVersion, cmd []byte) (state.Result, uint64, error) {
	if r, refused := g.Refuses(auth, cmd); refused {
		return r, 0, nil
	}
	return g.SubmitAndWait(ctx, auth, cmd)
}

// ProposeAndWait is SubmitAndWait for Propose.
func (g *Replica) ProposeAndWait(ctx context.Context, cmd []byte) (state.Result, uint64, error) {
	return propose.AwaitReply(ctx, func(done Done) { g.Propose(cmd, done) })
}

// ProposeUnlessRefused is SubmitUnlessRefused for Propose.
func (g *Replica) ProposeUnlessRefused(ctx context.Context, cmd []byte) (state.Result, uint64, error) {
	auth, _ := g.fsm.authVersion()
	if r, refused := g.Refuses(auth, cmd); refused {
		return r, 0, nil
	}
	return g.ProposeAndWait(ctx, cmd)
}

// RefusesGrowth reports whether the limits have no room for more topics and partitions, as far as this node knows.
func (g *Replica) RefusesGrowth(growth state.Growth) (state.Result, bool) {
	return g.fsm.machine.TryGrowth(growth)
}
