package session

import (
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group"
	"github.com/waxwing-mq/waxwing/broker/internal/quota"
	"github.com/waxwing-mq/waxwing/identity"
)

// Account is shared by all connections of one identity. It is kept after the last one has ended until the limit on the
// connection rate has recovered, its traffic is no longer recent, and its quotas have no debt.
type Account struct {
	principal   identity.Principal
	conns       int           // Guarded by Accounts.mu.
	connectRate *rate.Limiter // of connections
	failures    *rate.Limiter // of failed requests
	changes     *rate.Limiter // of lines in the log of changes, which only time shortens

	rates           atomic.Pointer[rates] // never nil
	published, read quota.Meter
	Unpacked        quota.Meter // of Kafka batches, beyond freeRatio
	compacted       quota.Meter // of publishes to compacted topics, while compaction is behind
	tiered          quota.Meter // the same for tiered topics

	Unsent       *Unsent      // bytes that clients have not read yet
	OpenRequests atomic.Int64 // requests to others without an answer
	Partitions   atomic.Int64 // in which subscriptions have a position
	groups       atomic.Int64 // bytes of the coordinators that were started for it, on the leader

	receiving Budget // large requests that are being received
	decoded   Budget // requests and answers that a front end holds in a form that is larger than on the wire
	publishes Budget // unanswered publishes
	creations Budget // counts topics, not bytes, that auto_create rules are making
	Unpacking Budget // counts the one compressed Kafka batch whose full size the publish quota does not know yet
	requests  Budget // open requests of a front end that reads several at once
	streams   Budget // open streams, and their positions
}

// Accounts are the accounts of all identities that are connected to a node.
type Accounts struct {
	limits    Limits
	pools     pools
	strangers Budget // large requests that all identities without any right are sending

	mu          sync.Mutex
	byPrincipal map[identity.Principal]*Account // Guarded by mu.
	sweepAt     int                             // Guarded by mu. The number of accounts at which some are forgotten.
}

// accountsKept is the number of accounts at which the node first looks for accounts to forget.
const accountsKept = 1024

// NewAccounts makes the accounts of a node. r may be nil.
func NewAccounts(l Limits, r prometheus.Registerer) *Accounts {
	p := newPools(&l, r)
	return &Accounts{limits: l, pools: p, strangers: Budget{max: 2 * (UsualBatchBytes + frameSlack), pool: p.receiving},
		byPrincipal: map[identity.Principal]*Account{}, sweepAt: accountsKept}
}

func (a *Accounts) connections(p identity.Principal) int {
	a.mu.Lock()
	defer a.mu.Unlock()
	if account := a.byPrincipal[p]; account != nil {
		return account.conns
	}
	return 0
}

// Connect counts a connection of an identity, or returns the limit that is reached.
func (a *Accounts) Connect(p identity.Principal) (*Account, *apierror.Error) {
	a.mu.Lock()
	defer a.mu.Unlock()

	now := time.Now()
	account := a.accountLocked(p, now)
	if !account.connectRate.AllowN(now, 1) {
		return nil, apierror.LimitReached("connects_per_second", a.limits.ConnectsPerSecond)
	}
	if most := a.limits.ConnectionsPerIdentity; account.conns >= most {
		return nil, apierror.LimitReached("connections_per_identity", most)
	}

	account.conns++
	return account, nil
}

// accountLocked returns the account of an identity. It makes one if there is none.
func (a *Accounts) accountLocked(p identity.Principal, now time.Time) *Account {
	account := a.byPrincipal[p]
	if account == nil {
		a.sweepLocked(now)
		most := a.limits.ConnectsPerSecond
		bytes := a.limits.InFlightBytes
		account = &Account{principal: p, connectRate: rate.NewLimiter(rate.Limit(most), most),
			publishes: Budget{max: bytes, wait: budgetWait, pool: a.pools.publishes},
			receiving: Budget{max: bytes, pool: a.pools.receiving}, decoded: Budget{max: bytes, pool: a.pools.decoded},
			requests: Budget{max: bytes, pool: a.pools.open}, streams: Budget{max: math.MaxInt, pool: a.pools.open},
			creations: Budget{max: creationsMax}, Unpacking: Budget{max: 1},
			Unsent: newUnsent(int64(bytes), min(a.limits.BatchBytes, UsualBatchBytes), a.pools.unsent)}

		account.failures = rate.NewLimiter(rate.Limit(a.limits.FailuresPerSecond), failuresBurst*a.limits.FailuresPerSecond)
		account.changes = rate.NewLimiter(rate.Limit(a.limits.ChangesPerDay)/(24*3600), a.limits.ChangesPerDay)
		account.rates.Store(&rates{})
		a.byPrincipal[p] = account
	}

	return account
}

// groupsBytesMax bounds Account.groups on a node with any memory.
const groupsBytesMax = 256 << 20

// GroupShare implements group.Options.Share. The identity may be connected to another node.
func (a *Accounts) GroupShare(p identity.Principal) group.Share {
	a.mu.Lock()
	defer a.mu.Unlock()
	account := a.accountLocked(p, time.Now())
	return func(bytes int) (held, room int) {
		a.pools.groups.add(bytes)
		own := account.groups.Add(int64(bytes))
		return int(own), int(min(groupsBytesMax-own, a.pools.groups.room(own)))
	}
}

// Disconnect undoes Connect when the connection has ended.
func (a *Accounts) Disconnect(c *Caller) {
	a.mu.Lock()
	defer a.mu.Unlock()
	c.Account.conns--
	c.Account.Unsent.forget(c)
}

// Sweep forgets the accounts that can be forgotten at a time, and returns how many are left.
func (a *Accounts) Sweep(now time.Time) int {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.sweepAt = 0
	a.sweepLocked(now)
	return len(a.byPrincipal)
}

// sweepLocked forgets accounts without connections whose rate limit has recovered. The next sweep comes when the
// number of accounts has doubled, so the cost per connection is small.
func (a *Accounts) sweepLocked(now time.Time) {
	if len(a.byPrincipal) < a.sweepAt {
		return
	}
	for id, account := range a.byPrincipal {
		if r := account.rates.Load(); account.conns == 0 && account.connectRate.TokensAt(now) >= float64(account.connectRate.Burst()) &&
			account.changes.TokensAt(now) >= float64(account.changes.Burst()) && account.published.Idle(r.publish.Bytes, now) &&
			account.read.Idle(r.read.Bytes, now) && account.groups.Load() == 0 {
			delete(a.byPrincipal, id)
		}
	}
	a.sweepAt = max(accountsKept, 2*len(a.byPrincipal))
}
