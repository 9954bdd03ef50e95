package authz

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/policystate"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
)

const (
	validFor        = 15 * time.Second       // how long a node serves clients after the last confirmation
	confirmInterval = 2 * time.Second        // between two confirmations
	confirmRetry    = 100 * time.Millisecond // after a confirmation that failed
)

// ErrNoQuorum is the answer to clients that the node must not serve now.
var ErrNoQuorum = apierror.New(protocol.CodeNoQuorum,
	"this node serves no clients now, because it has no contact with a leader, is too far behind or has a slow disk; "+
		"a cluster has a leader only while most of the nodes run and reach each other; connect to another node, or "+
		"try again")

// Options configure an Authority. The functions are called one at a time.
type Options struct {
	Replica  *cluster.Replica
	Identity *identity.Source // gets the revocation list
	Logger   *slog.Logger

	// Revoked is called when the revocation list has changed, to end the connections of revoked clients. Version
	// reports the new list only after it has returned.
	Revoked func()

	// Compiled is called with a new policy just before it is put in force.
	Compiled func(*policy.Policy)

	// Synced is called at the end of each Sync.
	Synced func(*Change)

	// Restored is called when the node may serve clients again.
	Restored func()

	// Waiting says what the node waits for before Begin. Any goroutine may call it.
	Waiting func() error
}

// Authority holds the policy and the revocation list in force. It is safe for concurrent use.
type Authority struct {
	options Options
	policy  atomic.Pointer[policy.Policy]
	err     atomic.Pointer[error] // why the policy in the state does not compile, or nil
	revoked atomic.Uint64         // version of the revocation list that every connection was checked against

	created   time.Time
	begun     atomic.Bool               // see Begin
	ready     chan struct{}             // closed at the first confirmation
	confirmed atomic.Pointer[time.Time] // when the last confirmation was requested; nil at first and after Expire
	single    bool                      // A single node cannot miss a change, so its confirmation never ages.

	leaderCtx       atomic.Pointer[context.Context] // see LeaderContext
	cancelLeaderCtx func()                          // Owned by leaderLoop.

	syncing     sync.Mutex                  // One Sync at a time.
	revocations atomic.Pointer[revocations] // Written under syncing. The list that identity has; nil at first.
	document    policystate.PolicyDoc       // Guarded by syncing. The source of the policy in force.
	synced      *state.View                 // Guarded by syncing. The view of the last Sync.
	disk        onDisk                      // Guarded by syncing.
}

// New makes an authority that denies everything until Begin or CheckDisk.
func New(o Options) *Authority {
	a := &Authority{options: o, created: time.Now(), ready: make(chan struct{}), single: o.Replica.SingleNode()}
	a.policy.Store(policy.DenyAll(0))
	a.renewLeaderContext()
	return a
}

// Policy is the compiled policy in force.
func (a *Authority) Policy() *policy.Policy { return a.policy.Load() }

// PolicyError says why the policy in the state cannot be used on this node. Everything is then denied. It returns nil
// if that policy is in force.
func (a *Authority) PolicyError() error {
	if err := a.err.Load(); err != nil {
		return *err
	}
	return nil
}

// Version returns the versions in force. Read it before you authorise a request.
func (a *Authority) Version() cluster.AuthVersion {
	return cluster.AuthVersion{Policy: a.Policy().Version(), Revocations: a.revoked.Load()}
}

// Valid reports whether this node may serve clients now.
func (a *Authority) Valid() bool {
	at := a.confirmed.Load()
	return at != nil && (a.single || time.Since(*at) < validFor)
}

// Quorum is nil while this node serves clients. Otherwise it says why they are refused.
func (a *Authority) Quorum() error {
	if !a.Valid() {
		return errors.New(ErrNoQuorum.Text())
	}
	return nil
}

// Ready waits until this node has applied the policy and the revocations that were in force after it started. Run must
// be running.
func (a *Authority) Ready(ctx context.Context) error {
	select {
	case <-a.ready:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Started reports whether the node was ever ready.
func (a *Authority) Started() bool {
	select {
	case <-a.ready:
		return true
	default:
		return false
	}
}

// Run confirms the versions with the leader until ctx ends.
func (a *Authority) Run(ctx context.Context) {
	var watching sync.WaitGroup
	defer watching.Wait()

	watching.Go(func() { a.leaderLoop(ctx) })
	timer := time.NewTimer(0)
	defer timer.Stop()

	for {
		select {
		case <-timer.C:
		case <-ctx.Done():
			return
		}

		a.CatchUp()

		// Without a confirmation, the clients of all protocols move to another node, and load balancers drop this one.
		// The node keeps asking, because the answers tell it how far it is behind.
		sheds := a.options.Replica.IsLagging() || a.Started() && a.options.Replica.IsSlowFollower()
		if sheds {
			a.Expire()
		}

		// A confirmation counts from the time of the question. An answer that was delayed, or a pause of this process, must
		// not make old versions look recent.
		asked := time.Now()
		if err := a.options.Replica.ConfirmAuthVersion(ctx, a.Version()); err != nil || sheds {
			timer.Reset(confirmRetry)
			continue
		}

		a.confirm(asked)
		timer.Reset(confirmInterval)
	}
}

// confirm records that no newer versions were in force at the given time.
func (a *Authority) confirm(at time.Time) {
	restored := !a.Valid()
	a.confirmed.Store(&at)
	if !a.Started() {
		close(a.ready)
	}
	if restored {
		a.options.Restored()
	}
}

// Expire discards the last confirmation. The node serves no clients until the next one.
func (a *Authority) Expire() { a.confirmed.Store(nil) }
