package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/manage"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/policystate"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/safefile"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

const (
	// policyFileInterval is how often a node looks for an edit of policy.file.
	policyFileInterval = 10 * time.Second

	// causeBytesMax keeps a long list of errors out of the status.
	causeBytesMax = 512
)

var errEditPending = errors.New("policy.file was edited, but the edit is not in force yet; send this node SIGHUP or " +
	"restart it, or run 'waxwing policy apply' with that file")

// policyEdit is an edit of policy.file that may replace the policy in force.
type policyEdit struct {
	document []byte
	replaces cluster.AuthVersion
}

// applyPolicyFile puts an edit of policy.file in force, or else reports in the status why it is not. Without a majority
// it gives up after policyTimeout.
func (n *Node) applyPolicyFile(ctx context.Context) {
	n.policyFileMu.Lock()
	defer n.policyFileMu.Unlock()

	ctx, cancel := tick.WithTimeout(ctx, policyTimeout, nil)
	defer cancel()

	// Each attempt begins with a new review, because the policy in force may have changed.
	edit, problem := n.reviewPolicyFileLocked()
	for edit != nil {
		err := n.proposeEditLocked(ctx, edit)
		if err != nil && !tick.Pause(ctx, policyRetry) {
			n.log.Warn("the edit of policy.file could not be applied", "error", err)
			break
		}

		edit, problem = n.reviewPolicyFileLocked()
		if err == nil {
			break
		}
	}

	n.reportPolicyFileLocked(problem)
}

func (n *Node) proposeEditLocked(ctx context.Context, edit *policyEdit) error {
	set := &policystate.SetPolicy{Expect: edit.replaces.Policy, Document: edit.document, By: byPolicyFile + n.options.ID}
	r, index, err := n.store.Replica.SubmitAndWait(ctx, edit.replaces, n.store.Replica.PolicyCommand(set))
	if err != nil {
		return err
	}
	if !r.Status.Done() {
		return errors.New(r.Text)
	}

	n.auditPolicyFile(edit.document, r.PolicyVersion)
	n.log.Info("the edit of policy.file was applied", "version", r.PolicyVersion)

	// The edit is used up, even if another policy replaces it before the next review.
	baseline := datadir.PolicyBaseline{Hash: policy.Digest(edit.document), AppliesEdits: true}
	return errors.Join(datadir.SetPolicyBaseline(n.options.DataDir, baseline), n.store.Replica.WaitApplied(ctx, index))
}

// watchPolicyFile keeps the status of policy.file up to date, until ctx ends. It applies nothing, because the file may
// be half written.
func (n *Node) watchPolicyFile(ctx context.Context) error {
	applied, stop := n.store.Replica.WatchMetadata()
	defer stop()
	due := time.Tick(policyFileInterval)

	type versions struct {
		policy  uint64
		cluster format.ClusterVersion
	}

	var checked versions
	for {
		view := n.store.Replica.View()
		if now := (versions{view.Policy().Version, view.ClusterVersion()}); now != checked {
			checked = now
			n.checkPolicyFile()
		}

		select {
		case <-applied:
		case <-due:
			n.checkPolicyFile()
		case <-ctx.Done():
			return nil
		}
	}
}

func (n *Node) checkPolicyFile() {
	n.policyFileMu.Lock()
	defer n.policyFileMu.Unlock()

	_, problem := n.reviewPolicyFileLocked()
	n.reportPolicyFileLocked(problem)
}

func (n *Node) reportPolicyFileLocked(problem error) {
	if problem != nil && problem.Error() != n.policyWarning.get() {
		n.log.Warn(problem.Error())
	}
	n.policyWarning.set(problem)
}

// reviewPolicyFileLocked returns a problem if policy.file has changed since it last agreed with the policy in force,
// and also the edit if that may be applied. A mere difference is no problem, because admins apply later policies from
// anywhere.
func (n *Node) reviewPolicyFileLocked() (_ *policyEdit, problem error) {
	// The file may be deleted after the first start. A pipe cannot be read again, and would block the node.
	info, err := os.Stat(n.options.PolicyFile)
	view := n.store.Replica.View()
	current := view.Policy()
	if err != nil || !info.Mode().IsRegular() || current.Version == 0 {
		return nil, nil
	}

	file, err := safefile.ReadFile(n.options.PolicyFile)
	if err != nil {
		return nil, fmt.Errorf("check policy.file for edits: %w; the policy in force is not affected; make the file "+
			"readable", err)
	}

	baseline := datadir.ReadPolicyBaseline(n.options.DataDir)
	seen := datadir.PolicyBaseline{Hash: policy.Digest(file), AppliesEdits: view.Has(feature.PolicyEdits)}
	if seen == baseline {
		return nil, nil
	}

	// A new or restored data folder has no baseline. The node can then tell an edit only if the policy in force is the
	// first one, or came from its own file.
	isFirst := current.Version == 1 && strings.HasPrefix(current.By, byPolicyFile)
	canTell := baseline.Hash != "" || isFirst || current.By == byPolicyFile+n.options.ID
	if !canTell || seen.Hash == baseline.Hash || seen.Hash == policy.Digest(current.Document) {
		if err := datadir.SetPolicyBaseline(n.options.DataDir, seen); err != nil {
			return nil, fmt.Errorf("store the hash of policy.file: %w", err)
		}
		return nil, nil
	}

	if err := n.checkEdit(file, baseline, current); err != nil {
		return nil, fmt.Errorf("policy.file was edited, but the edit is not in force: %s; compare the file with "+
			"'waxwing policy diff', then run 'waxwing policy apply' with it, or undo the edit",
			identity.Printable(strings.ReplaceAll(err.Error(), "\n", "; "), causeBytesMax))
	}
	return &policyEdit{file, cluster.AuthVersion{Policy: current.Version, Revocations: view.RevocationVersion()}},
		errEditPending
}

// checkEdit says why the node must not replace the policy in force by its edited file.
func (n *Node) checkEdit(file []byte, baseline datadir.PolicyBaseline, current policystate.PolicyDoc) error {
	switch {
	case baseline.Hash != policy.Digest(current.Document):
		return fmt.Errorf("the file was not based on version %d of the policy, and could undo it", current.Version)
	case !baseline.AppliesEdits:
		return fmt.Errorf("a node applies only edits that are made at cluster version %d or later", feature.PolicyEdits)
	case !n.store.Replica.Votes():
		return errors.New("only a voter applies its file")
	}

	old, err := policy.Compile(current.Document, current.Version)
	if err != nil {
		return fmt.Errorf("compile the policy in force: %w", err)
	}

	next, err := manage.CompilePolicy(file, current.Version+1)
	if err != nil {
		return err
	}
	if err := manage.CheckPolicyFits(n.store.Replica, n.identity.TrustDomain(), next, old); err != nil {
		return err
	}
	return next.LocksOut(old, "", policy.Connection{})
}
