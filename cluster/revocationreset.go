package cluster

import (
	"context"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state"
)

// Revocations returns the revocations of view that this node enforces: all except those that a pending `waxwing revoke
// reset` undoes. The reset must take effect before it is committed, because those revocations may keep the nodes from
// connecting, and so from forming a quorum.
func (r *Replica) Revocations(view *state.View) state.RevocationList {
	if reset := r.revocationReset.Load(); reset != nil {
		return view.RevocationList().Without(reset.Undoes)
	}
	return view.RevocationList()
}

// loadRevocationReset reads what `waxwing revoke reset` has left in the folder.
func (r *Replica) loadRevocationReset() error {
	reset, err := r.dir.RevocationReset()
	if reset != nil {
		entry, _ := state.RevocationOf(&reset.Revoke)             // zero if it names nothing
		entry.AtMs = max(time.Now().UnixMilli(), reset.UntilMs+1) // after the undone period, so that a repeat keeps it
		r.revocationReset.Store(&state.RevokeSince{Revoke: state.Revoke{Entry: entry, By: "waxwing revoke reset"},
			SinceMs: reset.SinceMs, UndoMs: reset.UntilMs})
	}
	return err
}

// resetRevocations is a startup step. It proposes the command that `waxwing revoke reset` has left in the data folder.
// Several nodes may do so, because a repeat undoes nothing more. While no leader answers, done is false and the step is
// repeated.
func (r *Replica) resetRevocations(ctx context.Context) (done bool, err error) {
	// During a recovery nothing may be proposed: RecoveryPending recognises an unfinished one by its being the last
	// command. The file stays, and the next ordinary start applies it.
	reset := r.revocationReset.Load()
	if reset == nil || r.options.Recovering {
		return true, nil
	}

	// Catch up first, so that the state has the current members and revocations.
	if index, err := r.ReadIndex(ctx); err != nil || r.WaitApplied(ctx, index) != nil {
		return false, nil
	}

	// A standby may not propose this. It keeps the file and starts anyway, and Revocations goes on filtering.
	if r.View().IsStandby(r.options.NodeID) {
		r.options.Logger.Error("waxwing revoke reset waits for a failover: this node is a standby; run it on a voter")
		return true, nil
	}

	auth, _ := r.fsm.authVersion()
	before := r.View().Revocations() // kept to log what the reset has undone
	result, index, err := r.SubmitAndWait(ctx, auth, state.Encode(reset))
	switch {
	case err != nil || r.WaitApplied(ctx, index) != nil:
		r.options.Logger.Warn("the revocations were not reset yet; retrying", "error", err)
		return false, nil
	case !result.Status.Done():
		r.options.Logger.Error("waxwing revoke reset is dropped", "reason", result.Text)
		before = nil
	}

	// The replicated state decides from now on, so Revocations stops filtering.
	r.revocationReset.Store(nil)
	for _, e := range before {
		if reset.Undoes(e) {
			r.options.Logger.Warn("a revocation was taken back by waxwing revoke reset", "value", e.Value, "issuer", e.Issuer,
				"reason", e.Reason, "by", e.By)
		}
	}

	if err := r.dir.RemoveRevocationReset(); err != nil {
		r.options.Logger.Warn("the file of waxwing revoke reset stays; delete it", "error", err)
	}
	return true, nil
}
