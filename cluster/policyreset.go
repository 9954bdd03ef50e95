package cluster

import (
	"context"
	"fmt"

	"github.com/waxwing-mq/waxwing/cluster/state/policystate"
	"github.com/waxwing-mq/waxwing/identity/policy"
)

// resetPolicy is a startup step. It proposes the policy that `waxwing policy reset` has left in the data folder, like
// any other change. While no leader answers, done is false and the step is repeated. A policy that is refused is logged
// and dropped, and does not stop the node.
func (r *Replica) resetPolicy(ctx context.Context) (done bool, err error) {
	// During a recovery nothing may be proposed: RecoveryPending recognises an unfinished one by its being the last
	// command. The file stays, and the next ordinary start applies it.
	reset, err := r.dir.PolicyReset()
	if reset == nil || r.options.Recovering {
		return true, err
	}

	document, _, err := r.options.Log.Keys().OpenFile(reset.Document)
	if err != nil {
		return false, fmt.Errorf("the file of waxwing policy reset: %w; delete policy-reset.json in the data directory to "+
			"cancel the reset", err)
	}

	// Catch up first, so that the checks below see the current members and policy.
	if index, err := r.ReadIndex(ctx); err != nil || r.WaitApplied(ctx, index) != nil {
		return false, nil
	}

	// The voters are alive. If a standby kept the file, a failover would apply it, at any later time.
	if r.View().IsStandby(r.options.NodeID) {
		r.options.Logger.Error("'waxwing policy reset' was not applied: this node is a standby; run it on a voter")
		return true, r.dir.RemovePolicyReset()
	}

	// The state machine refuses a document that does not compile, so that error needs no handling here.
	if p, err := policy.Compile(document, 1); err == nil {
		// Comparing the policy with itself skips the check for an archive: a locked-out admin must not need one.
		if err := r.CheckPolicy(p, p); err != nil {
			r.options.Logger.Error("'waxwing policy reset' was not applied", "reason", err,
				"do", "fix the reason, and repeat the steps of docs/runbooks/no-admin.md")
			return true, r.dir.RemovePolicyReset()
		}
	}

	// Store which version the reset replaces before proposing it. If the file survives a crash, a second attempt then
	// fails instead of undoing later changes.
	auth, _ := r.fsm.authVersion()
	if reset.Replaces == nil {
		reset.Replaces = &auth.Policy
		if err := r.dir.SetPolicyReset(reset); err != nil {
			return false, fmt.Errorf("reset the policy: %w", err)
		}
	}

	result, index, err := r.SubmitAndWait(ctx, auth, r.PolicyCommand(
		&policystate.SetPolicy{Expect: *reset.Replaces, Document: document, By: "waxwing policy reset"}))
	switch {
	case err != nil || r.WaitApplied(ctx, index) != nil:
		r.options.Logger.Warn("the policy was not reset yet; retrying; if this repeats, check that a majority of the "+
			"nodes runs", "error", err)
		return false, nil
	case result.Status.Done():
		r.options.Logger.Warn("the policy was replaced by waxwing policy reset", "version", result.PolicyVersion)
	default:
		r.options.Logger.Error("'waxwing policy reset' was not applied", "reason", result.Text,
			"do", "fix the reason, and repeat the steps of docs/runbooks/no-admin.md")
	}

	if err := r.dir.RemovePolicyReset(); err != nil {
		r.options.Logger.Warn("policy-reset.json could not be deleted from the data directory; it has no further effect",
			"error", err)
	}
	return true, nil
}
