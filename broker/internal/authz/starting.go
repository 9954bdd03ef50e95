package authz

import (
	"context"
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
)

// StartTimeout is how long clients wait for a starting node. Then they are told why it does not serve.
const StartTimeout = 10 * time.Second

// diskInterval is the least time between two reads of the log. One can take a second, and any client can cause it.
const diskInterval = 5 * time.Second

// onDisk is what a starting node last read in its log.
type onDisk struct {
	at         time.Time
	term, last uint64 // the term and the last index of the log at that time

	// The revocations apply to clients only. They may be outdated, and must not lock out the nodes that have newer ones.
	revocations identity.Revocations
	err         error
}

// Begin puts the state's policy and revocations in force, in place of those on the disk. The replica must be ready.
func (a *Authority) Begin() {
	a.syncing.Lock()
	defer a.syncing.Unlock()
	a.syncLocked()
	a.begun.Store(true)
}

// Begun reports whether Begin has returned.
func (a *Authority) Begun() bool { return a.begun.Load() }

// Await returns nil if the node serves clients, or else the error with which to refuse the client. It waits, at most
// until ctx ends, for a node that is about to serve or has started less than StartTimeout ago. If the node has a
// policy, only a client with the right observe learns what the node waits for.
func (a *Authority) Await(ctx context.Context, client *identity.Peer) *apierror.Error {
	worthWaiting := a.begun.Load() || time.Since(a.created) < StartTimeout
	if worthWaiting && a.Ready(ctx) == nil && a.Valid() {
		return nil
	}
	if a.begun.Load() {
		return ErrNoQuorum
	}

	fail := a.CheckDisk(client)
	if p := a.Policy(); p.Version() > 0 && (fail != nil || !p.For(string(client.Principal)).Has(policy.Observe).Allow) {
		return ErrNoQuorum // Even a revoked client is told to try again, because the disk may be outdated.
	}
	return notYet(a.options.Waiting())
}

func notYet(why error) *apierror.Error {
	if why == nil {
		return ErrNoQuorum
	}
	return apierror.New(protocol.CodeNoQuorum,
		fmt.Sprintf("this node does not serve clients yet: %v; connect to another node, or try again", why))
}

// CheckDisk must precede each answer that a node may give without a quorum. Until Begin, it puts the newest policy on
// the disk in force, and fails if there is none or if the disk has a revocation of the client. Later it does nothing.
func (a *Authority) CheckDisk(client *identity.Peer) *apierror.Error {
	if a.begun.Load() {
		return nil
	}

	a.syncing.Lock()
	defer a.syncing.Unlock()

	if a.begun.Load() { // Begin ran during the wait for the lock. The disk must not replace its policy.
		return nil
	}

	a.readDiskLocked()
	switch {
	case a.disk.err != nil:
		return notYet(fmt.Errorf("read the policy in its log: %w", a.disk.err))
	case a.document.Version == 0:
		return notYet(a.options.Waiting())
	case a.options.Identity.WouldRefuse(a.disk.revocations, client):
		return apierror.New(protocol.CodeRevoked, string(client.Principal)+" or its certificate is revoked")
	}

	return nil
}

// readDiskLocked reads the policy and the revocations from the raft log, unless the log is unchanged or was read
// recently.
func (a *Authority) readDiskLocked() {
	s := a.options.Replica.Status()
	d := &a.disk
	if unchanged := d.err == nil && s.Term == d.term && s.Last == d.last; unchanged || time.Since(d.at) < diskInterval {
		return
	}

	view, err := cluster.PreviewRevocations(a.options.Replica)
	*d = onDisk{at: time.Now(), term: s.Term, last: s.Last, err: err}
	if err == nil {
		d.revocations = a.revocationsOf(a.options.Replica.Revocations(view))
		a.syncPolicy(view)
	}
}
