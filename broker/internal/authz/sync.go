package authz

import (
	"bytes"
	"cmp"
	"fmt"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Sync puts the state's policy and revocation list in force. Concurrent calls wait for each other, so an older list
// never replaces a newer one. Before Begin it does nothing.
func (a *Authority) Sync() {
	a.syncing.Lock()
	defer a.syncing.Unlock()
	if a.begun.Load() {
		a.syncLocked()
	}
}

func (a *Authority) syncLocked() {
	view := a.options.Replica.View()
	before := a.Policy()
	a.syncPolicy(view)
	a.syncRevocations(view)

	all := a.synced == nil || a.Policy() != before || a.synced.ClusterVersion() != view.ClusterVersion()
	a.options.Synced(&Change{Before: a.synced, After: view, All: all})
	a.synced = view.Catalog()
}

// CatchUp puts in force the policy and the revocations that this node has applied, if they are not in force yet. It
// does not ask the leader. Call it between reading records and sending them: if changed is true, the right to them may
// have ended, and it must be checked again.
func (a *Authority) CatchUp() (changed bool) {
	view := a.options.Replica.View()
	upToDate := a.Policy().Version() >= view.Policy().Version && a.revoked.Load() >= view.RevocationVersion()
	if upToDate {
		return !a.Valid() // Without a recent confirmation, the leader may have a change that this node lacks.
	}

	a.Sync()
	return true
}

// syncPolicy compiles a new document. If it does not compile on this node, everything is denied.
func (a *Authority) syncPolicy(view *state.View) {
	d := view.Policy()

	// The version alone is not enough: a policy from the disk may never have been committed.
	if d.Version == a.document.Version && bytes.Equal(d.Document, a.document.Document) {
		return
	}

	a.document = d
	p := policy.DenyAll(0)
	var err error
	if d.Version > 0 { // Version 0 replaces a first policy that was on the disk, but was never committed.
		p, err = policy.Compile(d.Document, d.Version)
	}

	if err != nil {
		err = fmt.Errorf("policy version %d does not compile on this node, everything is denied: %w", d.Version, err)
		a.options.Logger.Error("policy cannot be used", "error", err,
			"do", "run the same release on this node as on the others; if it has that already, report this bug")
		a.err.Store(&err)
		a.policy.Store(policy.DenyAll(d.Version))
		return
	}

	var readmissions []policy.Readmission
	for _, r := range view.Readmissions() {
		readmissions = append(readmissions, policy.Readmission(r))
	}
	p.SetReadmissions(readmissions)

	a.err.Store(nil)
	a.options.Compiled(p)
	a.policy.Store(p)
	a.options.Logger.Info("policy in force", "version", d.Version, "by", d.By)
	for _, warning := range p.Warnings() {
		a.options.Logger.Warn("a rule of the policy is misleading", "line", warning.Line, "reason", warning.Text)
	}
}

// syncRevocations gives identity the replicated list if it has changed.
func (a *Authority) syncRevocations(view *state.View) {
	if view.RevocationVersion() <= a.revoked.Load() {
		return
	}

	entries := a.options.Replica.Revocations(view)
	list := a.revocationsOf(entries)
	list.Version = view.RevocationVersion()
	a.revocations.Store(&revocations{entries, list})
	a.options.Identity.SetRevocations(list)

	// End the revoked connections before Version reports the new list, or their commands could carry that version.
	a.options.Revoked()
	a.revoked.Store(list.Version)
}

// CutsOff reports whether a revocation would end the connection of a client. If client is nil, it reports whether the
// revocation would end the links of this node.
func (a *Authority) CutsOff(m *protocol.PeerSeen, client *identity.Peer) bool {
	entry, err := certstate.RevocationOf(&m.Entry)
	if err != nil {
		return false
	}

	view := a.options.Replica.View()
	list := a.revocationsOf(view.RevocationList())
	for _, r := range view.RevokedBy(entry, m.Descendants, m.Since.UnixMilli()) {
		e := r.Entry()
		list.Add(e.Identity, e.SPKI, e.Issuer, e.Serial)
	}
	return a.options.Identity.WouldRefuse(list, client)
}

// revocations is one revocation list in the forms of both packages.
type revocations struct {
	entries certstate.RevocationList
	list    identity.Revocations
}

// RevocationsOf converts a list that is not in force.
func RevocationsOf(entries certstate.RevocationList) identity.Revocations {
	return new(Authority).revocationsOf(entries)
}

// revocationsOf converts a list. It starts from the one in force, so that it costs only by their difference.
func (a *Authority) revocationsOf(entries certstate.RevocationList) identity.Revocations {
	inForce := cmp.Or(a.revocations.Load(), &revocations{})
	list := inForce.list.Clone()

	for r := range inForce.entries.Except(entries) {
		e := r.Entry()
		list.Remove(e.Identity, e.SPKI, e.Issuer, e.Serial)
	}

	for r := range entries.Except(inForce.entries) {
		e := r.Entry()
		list.Add(e.Identity, e.SPKI, e.Issuer, e.Serial)
	}
	return list
}
