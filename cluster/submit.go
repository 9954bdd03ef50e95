package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/cluster/leader"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
)

// Submit queues a command (package state) that a client has asked for, and returns; done gets its answer. The command
// goes to whichever node leads. auth names the policy and revocation list that allowed the request. Answers come in the
// order of the calls. The replica owns cmd from now on. Submit waits while the queue is full.
func (r *Replica) Submit(auth AuthVersion, cmd []byte, done Done) {
	r.SubmitRechecked(auth, nil, nil, cmd, done)
}

// SubmitRechecked is like Submit. But if the leader has a newer policy or revocation list than auth, recheck is asked
// again, and a command that is still allowed keeps its place in the queue.
//
// If fence is not nil, the command is rejected with ErrNotLeader instead of forwarded once this node was fenced since
// that fence. So it cannot take effect after what its client has done at the next leader.
func (r *Replica) SubmitRechecked(auth AuthVersion, recheck Recheck, fence *leader.Fence, cmd []byte, done Done) {
	switch {
	case r.network.links == nil:
		r.Propose(cmd, done)
	case r.stall.isStalled():
		done(apply.Result{}, 0, propose.RejectedBy(ErrStalled))
	case !state.NeedsNoVote(cmd, r.options.NodeID) && r.View().IsStandby(r.options.NodeID):
		done(apply.Result{}, 0, propose.RejectedBy(fmt.Errorf("%w: %s", ErrNotLeader, propose.NoVote(r.options.NodeID))))
	default:
		r.queue.SubmitRechecked(auth, recheck, fence, cmd, done)
	}
}

// mayForward says whether the leader takes a command from another node.
func (r *Replica) mayForward(node string, cmd []byte) bool {
	return state.NeedsNoVote(cmd, node) || r.network.directory.MayAdminister(node)
}

// Propose is Submit for a command that this node has decided on as leader. It is rejected if the node does not lead.
func (r *Replica) Propose(cmd []byte, done Done) {
	if r.stall.isStalled() {
		done(apply.Result{}, 0, propose.RejectedBy(ErrStalled))
		return
	}
	r.queue.Propose(cmd, done)
}

// SubmitAndWait submits a command and waits for its answer. When ctx ends first the outcome is unknown, and
// a command that has not left this node yet is dropped: it could undo what its client does next, on another node.
func (r *Replica) SubmitAndWait(ctx context.Context, auth AuthVersion, cmd []byte) (apply.Result, uint64, error) {
	result, index, err := propose.AwaitReply(ctx, func(done Done) { r.Submit(auth, cmd, done) })
	if err != nil && ctx.Err() != nil {
		r.queue.Withdraw(cmd, ctx.Err())
	}
	return result, index, err
}

// refusalCheckTimeout is how long Refuses waits for the leader.
const refusalCheckTimeout = 2 * time.Second

// Refuses reports whether a command is certain to fail, and with which result. Such a command need not enter the log.
// If the state of this node refuses it, Refuses first waits for everything that was acknowledged before the call. When
// in doubt, or if auth is out of date, it leaves the answer to Submit. A client cannot cut the wait short by leaving.
func (r *Replica) Refuses(auth AuthVersion, cmd []byte) (apply.Result, bool) {
	return r.RefusesInTurn(func(dryRun func()) { dryRun() }, auth, cmd)
}

// RefusesInTurn is Refuses, but passes each dry run to inTurn, which must call it and may wait before. The node makes
// one dry run at a time, so a client with many commands would otherwise hold up all others.
func (r *Replica) RefusesInTurn(inTurn func(dryRun func()), auth AuthVersion, cmd []byte) (apply.Result, bool) {
	var result apply.Result
	var refused bool
	dryRun := func() { result, refused = r.fsm.machine.Try(cmd, r.LogTimeMs()) }

	inTurn(dryRun)
	if !refused {
		return apply.Result{}, false
	}

	ctx, cancel := context.WithTimeout(context.Background(), refusalCheckTimeout)
	defer cancel()

	p, err := r.reads.Get(ctx)
	if err != nil {
		return apply.Result{}, false
	}
	staleAuth := !r.SingleNode() && auth.OlderThan(p.AuthVersion)
	if staleAuth || r.WaitApplied(ctx, p.Index) != nil {
		return apply.Result{}, false
	}

	inTurn(dryRun)
	return result, refused
}

// SubmitUnlessRefused is SubmitAndWait, but keeps a command that is certain to fail out of the log. It then returns
// index 0.
func (r *Replica) SubmitUnlessRefused(ctx context.Context, auth AuthVersion, cmd []byte) (apply.Result, uint64, error) {
	if result, refused := r.Refuses(auth, cmd); refused {
		return result, 0, nil
	}
	return r.SubmitAndWait(ctx, auth, cmd)
}

// ProposeAndWait is SubmitAndWait for Propose.
func (r *Replica) ProposeAndWait(ctx context.Context, cmd []byte) (apply.Result, uint64, error) {
	return propose.AwaitReply(ctx, func(done Done) { r.Propose(cmd, done) })
}

// ProposeUnlessRefused is SubmitUnlessRefused for Propose.
func (r *Replica) ProposeUnlessRefused(ctx context.Context, cmd []byte) (apply.Result, uint64, error) {
	auth, _ := r.fsm.authVersion()
	if result, refused := r.Refuses(auth, cmd); refused {
		return result, 0, nil
	}
	return r.ProposeAndWait(ctx, cmd)
}

// RefusesGrowth reports whether the limits have no room for more topics and partitions, as far as this node knows.
func (r *Replica) RefusesGrowth(growth state.Growth) (apply.Result, bool) {
	return r.fsm.machine.TryGrowth(growth)
}
