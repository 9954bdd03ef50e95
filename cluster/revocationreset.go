package cluster

import (
	"context"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

const (
	resetAuthor     = "waxwing revoke reset" // No principal has this form.
	votersResetWait = 30 * time.Second       // Voters propose their reset as soon as they have a leader.
)

// revocationReset is a pending `waxwing revoke reset`.
type revocationReset struct{ command certstate.RevokeSince }

// spares reports whether an entry stays, although it lies in the span of the reset. Shutting out a second thief must
// not let the first one in. A reset that names nobody spares nothing, so that it can undo an earlier one.
func (r *revocationReset) spares(e certstate.Revocation) bool {
	return r.command.Undoes(e) && e.By == resetAuthor && r.command.Entry.Kind != 0
}

func (r *revocationReset) undoes(e certstate.Revocation) bool {
	return r.command.Undoes(e) && !r.spares(e)
}

// commands divides the span of the reset at the entries that it spares. The first command also revokes the thief.
func (r *revocationReset) commands(view *state.View) []*certstate.RevokeSince {
	var spared []int64
	for e := range view.RevocationList().All() {
		if r.spares(e) {
			spared = append(spared, e.AtMs)
		}
	}
	slices.Sort(spared)

	commands := []*certstate.RevokeSince{new(r.command)}
	for i, atMs := range slices.Compact(spared) {
		commands[i].UndoMs = atMs - 1
		rest := &certstate.RevokeSince{By: resetAuthor, SinceMs: atMs + 1, UndoMs: r.command.UndoMs}
		commands = append(commands, rest)
	}
	return commands
}

// Revocations returns the revocations of view that this node enforces: all except those that a pending `waxwing revoke
// reset` undoes. The reset must take effect before it is committed, because those revocations may keep the nodes from
// connecting, and so from forming a quorum.
func (r *Replica) Revocations(view *state.View) certstate.RevocationList {
	if reset := r.revocationReset.Load(); reset != nil {
		return view.RevocationList().Without(reset.undoes)
	}
	return view.RevocationList()
}

// loadRevocationReset reads what `waxwing revoke reset` has left in the folder.
func (r *Replica) loadRevocationReset() error {
	reset, err := r.dir.RevocationReset()
	if reset != nil {
		entry, _ := certstate.RevocationOf(&reset.Revoke)         // zero if it names nothing
		entry.AtMs = max(time.Now().UnixMilli(), reset.UntilMs+1) // after the undone period, so that a repeat keeps it
		command := certstate.RevokeSince{Entry: entry, By: resetAuthor,
			SinceMs: reset.SinceMs, UndoMs: reset.UntilMs}
		r.revocationReset.Store(&revocationReset{command})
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

	if r.View().IsStandby(r.options.NodeID) {
		done = r.awaitResetByVoters(ctx, reset)
	} else {
		done = r.proposeReset(ctx, reset)
	}
	if !done {
		return false, nil
	}

	// The replicated state decides from now on, so Revocations stops filtering.
	r.revocationReset.Store(nil)
	if err := r.dir.RemoveRevocationReset(); err != nil {
		r.options.Logger.Warn("revocation-reset.json could not be deleted from the data directory; delete it", "error", err)
	}
	return true, nil
}

// proposeReset returns false if it must be repeated.
func (r *Replica) proposeReset(ctx context.Context, reset *revocationReset) (done bool) {
	for _, command := range reset.commands(r.View()) {
		auth, _ := r.fsm.authVersion()
		before := r.View().Revocations()

		result, index, err := r.SubmitAndWait(ctx, auth, state.Encode(command))
		if err != nil || r.WaitApplied(ctx, index) != nil {
			r.options.Logger.Warn("the revocations were not reset yet; retrying; if this repeats, check that a majority of "+
				"the nodes runs", "error", err)
			return false
		}
		if !result.Status.Done() {
			r.options.Logger.Error("'waxwing revoke reset' was not applied", "reason", result.Text,
				"do", "fix the reason, and repeat it; see: waxwing revoke reset --help")
			return true
		}

		for _, e := range before {
			if command.Undoes(e) {
				r.options.Logger.Warn("a revocation was taken back by waxwing revoke reset", "value", e.Value,
					"issuer", e.Issuer, "reason", e.Reason, "by", e.By)
			}
		}
	}
	return true
}

// awaitResetByVoters is what a standby does instead, because it may propose nothing. It needs its own reset to accept
// the voters until they have committed theirs. It must not keep it longer: a failover would apply it, at any later
// time.
func (r *Replica) awaitResetByVoters(ctx context.Context, reset *revocationReset) (done bool) {
	end := time.Now().Add(votersResetWait)
	for slices.ContainsFunc(r.View().Revocations(), reset.undoes) {
		if time.Now().After(end) {
			r.options.Logger.Error("'waxwing revoke reset' was not applied: this node is a standby; run it on the voters, too")
			break
		}
		if !tick.Pause(ctx, time.Second) {
			return false
		}
	}
	return true
}
