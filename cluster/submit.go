package cluster

import (
	"context"

	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/internal/state"
)

// Submit queues a command (package state) that a client has asked for, and returns; done gets its answer. The command
// goes to whichever node leads. auth is what the request was allowed under. Answers come in the order of Submit. The
// replica owns cmd from now on. Submit waits while the queue is full.
func (g *Replica) Submit(auth AuthVersion, cmd []byte, done Done) {
	switch {
	case g.network.links == nil:
		g.Propose(cmd, done)
	case g.stall.isStalled():
		done(state.Result{}, 0, propose.RejectedBy(ErrStalled))
	default:
		g.queue.Submit(auth, cmd, done)
	}
}

// Propose is Submit for a command that this node has decided on as leader. It is rejected if the node does not lead.
func (g *Replica) Propose(cmd []byte, done Done) {
	if g.stall.isStalled() {
		done(state.Result{}, 0, propose.RejectedBy(ErrStalled))
		return
	}
	g.queue.Propose(cmd, done)
}

// SubmitAndWait submits a command and waits for its answer. When ctx ends first the outcome is unknown.
func (g *Replica) SubmitAndWait(ctx context.Context, auth AuthVersion, cmd []byte) (state.Result, uint64, error) {
	return propose.AwaitReply(ctx, func(done Done) { g.Submit(auth, cmd, done) })
}

// ProposeAndWait is SubmitAndWait for Propose.
func (g *Replica) ProposeAndWait(ctx context.Context, cmd []byte) (state.Result, uint64, error) {
	return propose.AwaitReply(ctx, func(done Done) { g.Propose(cmd, done) })
}
