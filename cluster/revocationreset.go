package cluster

import (
	"context"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/internal/state"
)

// Revocations returns the entries of a state that are in force on this node: all but those that `waxwing revoke reset`
// takes back. They may keep the nodes from each other, and so from a quorum that could remove them.
func (g *Replica) Revocations(view *state.View) []state.Revocation {
	if reset := g.revocationReset.Load(); reset != nil {
		return slices.DeleteFunc(view.Revocations(), reset.Undoes)
	}
	return view.Revocations()
}

// loadRevocationReset reads what `waxwing revoke reset` has left in the folder.
func (g *Replica) loadRevocationReset() error {
	r, err := g.dir.RevocationReset()
	if r != nil {
		entry, _ := state.RevocationOf(&r.Revoke) // zero if it names nothing
		entry.AtMs = max(time.Now().UnixMilli(), r.UntilMs+1)
		g.revocationReset.Store(&state.RevokeSince{Revoke: state.Revoke{Entry: entry, By: "waxwing revoke reset"},
			SinceMs: r.SinceMs, UndoMs: r.UntilMs})
	}
	return err
}

// resetRevocations is a step of the start: it takes the command of `waxwing revoke reset` through the log. Each node
// does that, and a repeat takes nothing else back. It is not done while no leader answers.
func (g *Replica) resetRevocations(ctx context.Context) (done bool, err error) {
	reset := g.revocationReset.Load()
	if reset == nil || g.options.Recovering {
		return true, nil
	}
	if index, err := g.ReadIndex(ctx); err != nil || g.WaitApplied(ctx, index) != nil {
		return false, nil
	}
	if g.View().IsStandby(g.options.NodeID) {
		g.options.Logger.Error("waxwing revoke reset waits for a failover: this node is a standby; run it on a voter")
		return true, nil
	}
	auth, _ := g.fsm.authVersion()
	before := g.View().Revocations()
	r, index, err := g.SubmitAndWait(ctx, auth, state.Encode(reset))
	switch {
	case err != nil || g.WaitApplied(ctx, index) != nil:
		g.options.Logger.Warn("the revocations were not reset yet; it is tried again", "error", err)
		return false, nil
	case !r.Status.Done():
		g.options.Logger.Error("waxwing revoke reset is dropped", "reason", r.Text)
		before = nil
	}
	g.revocationReset.Store(nil)
	for _, e := range before {
		if reset.Undoes(e) {
			g.options.Logger.Warn("a revocation was taken back by waxwing revoke reset", "value", e.Value, "issuer", e.Issuer,
				"reason", e.Reason, "by", e.By)
		}
	}
	if err := g.dir.RemoveRevocationReset(); err != nil {
		g.options.Logger.Warn("the file of waxwing revoke reset stays; delete it", "error", err)
	}
	return true, nil
}
