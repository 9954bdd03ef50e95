package node

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/broker/audit"
	"github.com/waxwing-mq/waxwing/broker/internal/manage"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/policystate"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

const (
	policyTimeout = 30 * time.Second       // how long a node waits for a policy from policy.file to be set
	policyRetry   = 100 * time.Millisecond // the pause between two attempts
)

// byPolicyFile and a node's ID are the author of a policy from policy.file.
const byPolicyFile = "policy.file of "

// ensurePolicy sets the first policy. In a cluster only the leader can; the other nodes wait for it up to
// policyTimeout, because the leader may have no document.
func (n *Node) ensurePolicy(ctx context.Context) error {
	waiting, cancel := tick.WithTimeout(ctx, policyTimeout, nil)
	defer cancel()

	applied, stop := n.store.Replica.WatchMetadata()
	defer stop()

	for {
		leader, changed := n.store.Replica.Leadership().Watch()
		err := n.setFirstPolicy(ctx)
		if _, notLeader := errors.AsType[*cluster.OutcomeError](err); !notLeader || n.options.Peers == nil {
			return err
		}

		// This node leads, but its proposal has failed. No event need follow, so try again after a pause.
		if leader.Self && tick.Pause(waiting, policyRetry) {
			continue
		}

		select {
		case <-changed:
		case <-applied:
		case <-waiting.Done():
			n.log.Warn(
				"the leader has set no policy yet: the node denies everything until there is one; check policy.file on the leader")
			return context.Cause(ctx) // It is nil after a mere timeout, so the node starts without a policy.
		}
	}
}

// setFirstPolicy proposes the first policy unless the log has one.
func (n *Node) setFirstPolicy(ctx context.Context) error {
	if n.options.FirstPolicy == nil || n.store.Replica.View().Policy().Version > 0 {
		return nil
	}

	doc, err := n.options.FirstPolicy()
	if err != nil {
		return err
	}

	// Only the leader checks the policy against the cluster, because a follower's state may be behind.
	if p, err := policy.Compile(doc, 1); err == nil && n.store.Replica.Leadership().Get().Self {
		if err := manage.CheckPolicyFits(n.store.Replica, n.identity.TrustDomain(), p, nil); err != nil {
			return optionsError{fmt.Errorf("policy.file: %w", err)}
		}
	}

	set := &policystate.SetPolicy{Document: doc, By: byPolicyFile + n.options.ID}
	r, _, err := n.store.Replica.ProposeAndWait(ctx, state.Encode(set))
	if err == nil && !r.Status.Done() {
		err = errors.New(r.Text)
	}
	if err != nil {
		return fmt.Errorf("set the first policy: %w", err)
	}

	n.auditPolicyFile(doc, r.PolicyVersion)
	return nil
}

func (n *Node) auditPolicyFile(doc []byte, version uint64) {
	n.audit.logger.Info(audit.Change, "request", "policy.file", "resource", "policy", "detail",
		fmt.Sprintf("version %d, %d bytes, sha256 %x", version, len(doc), sha256.Sum256(doc)), "outcome", "ok")
}

// warnOfMissingAdmin logs that nobody can change the policy in force.
func (n *Node) warnOfMissingAdmin() {
	current := n.store.Replica.View().Policy()
	p, err := policy.Compile(current.Document, current.Version)
	if err == nil && current.Version > 0 && !p.HasAdmin() {
		n.log.Warn(policy.NoAdminWarning)
	}
}
