package cluster

import (
	"context"
	"fmt"

	"github.com/waxwing-mq/waxwing/internal/policy"
	"github.com/waxwing-mq/waxwing/internal/state"
)

// resetPolicy is a step of the start: it takes the policy of `waxwing policy reset` through the log, like any other
// change. It is not done while no leader answers.
func (g *Replica) resetPolicy(ctx context.Context) (done bool, err error) {
	reset, err := g.dir.PolicyReset()
	if reset == nil || g.options.Recovering {
		return true, err
	}
	document, _, err := g.options.Log.Keys().OpenFile(reset.Document)
	if err != nil {
		return false, fmt.Errorf("the file of waxwing policy reset: %w", err)
	}
	if index, err := g.ReadIndex(ctx); err != nil || g.WaitApplied(ctx, index) != nil {
		return false, nil
	}
	if g.View().IsStandby(g.options.NodeID) {
		g.options.Logger.Error("waxwing policy reset waits for a failover: this node is a standby; run it on a voter")
		return true, nil
	}
	if p, err := policy.Compile(document, 1); err == nil {
		if err := g.CheckPolicy(p, p); err != nil { // the way back in needs no archive
			g.options.Logger.Error("the policy of waxwing policy reset is dropped", "reason", err)
			return true, g.dir.RemovePolicyReset()
		}
	}
	auth, _ := g.fsm.authVersion()
	if reset.Replaces == nil {
		reset.Replaces = &auth.Policy
		if err := g.dir.SetPolicyReset(reset); err != nil {
			return false, fmt.Errorf("reset the policy: %w", err)
		}
	}
	r, index, err := g.SubmitAndWait(ctx, auth, state.Encode(
		&state.SetPolicy{Expect: *reset.Replaces, Document: document, By: "waxwing policy reset"}))
	switch {
	case err != nil || g.WaitApplied(ctx, index) != nil:
		g.options.Logger.Warn("the policy was not reset yet; it is tried again", "error", err)
		return false, nil
	case r.Status.Done():
		g.options.Logger.Warn("the policy was replaced by waxwing policy reset", "version", r.PolicyVersion)
	default:
		g.options.Logger.Error("the policy of waxwing policy reset is dropped", "reason", r.Text)
	}
	if err := g.dir.RemovePolicyReset(); err != nil {
		g.options.Logger.Warn("the file of waxwing policy reset stays, and has no further effect", "error", err)
	}
	return true, nil
}
