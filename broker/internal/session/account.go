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
	unpacked        quota.Meter // of Kafka batches, beyond freeRatio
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
	unpacking Budget // counts the one compressed Kafka batch whose full size the publish quota does not know yet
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

func (s *Accounts) connections(p identity.Principal) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if a := s.byPrincipal[p]; a != nil {
		return a.conns
	}
	return 0
}

// Connect counts a connection of an identity, or returns the limit that is reached.
func (s *Accounts) Connect(p identity.Principal) (*Account, *apierror.Error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	a := s.accountLocked(p, now)
	if !a.connectRate.AllowN(now, 1) {
		return nil, apierror.LimitReached("connects_per_second", s.limits.ConnectsPerSecond)
	}
	if most := s.limits.ConnectionsPerIdentity; a.conns >= most {
		return nil, apierror.LimitReached("connections_per_identity", most)
	}
	a.conns++
	return a, nil
}

// accountLocked returns the account of an identity. It makes one if there is none.
func (s *Accounts) accountLocked(p identity.Principal, now time.Time) *Account {
	a := s.byPrincipal[p]
	if a == nil {
		s.sweepLocked(now)
		most := s.limits.ConnectsPerSecond
		bytes := s.limits.InFlightBytes
		a = &Account{principal: p, connectRate: rate.NewLimiter(rate.Limit(most), most),
			publishes: Budget{max: bytes, wait: budgetWait, pool: s.pools.publishes},
			receiving: Budget{max: bytes, pool: s.pools.receiving}, decoded: Budget{max: bytes, pool: s.pools.decoded},
			requests: Budget{max: bytes, pool: s.pools.open}, streams: Budget{max: math.MaxInt, pool: s.pools.open},
			creations: Budget{max: creationsMax}, unpacking: Budget{max: 1},
			Unsent: newUnsent(int64(bytes), min(s.limits.BatchBytes, UsualBatchBytes), s.pools.unsent)}
		a.failures = rate.NewLimiter(rate.Limit(s.limits.FailuresPerSecond), failuresBurst*s.limits.FailuresPerSecond)
		a.changes = rate.NewLimiter(rate.Limit(s.limits.ChangesPerDay)/(24*3600), s.limits.ChangesPerDay)
		a.rates.Store(&rates{})
		s.byPrincipal[p] = a
	}
	return a
}

// groupsBytesMax bounds Account.groups on a node with any memory.
const groupsBytesMax = 256 << 20

// GroupShare implements group.Options.Share. The identity may be connected to another node.
func (s *Accounts) GroupShare(p identity.Principal) group.Share {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.accountLocked(p, time.Now())
	return func(bytes int) (held, room int) {
		s.pools.groups.add(bytes)
		own := a.groups.Add(int64(bytes))
		return int(own), int(min(groupsBytesMax-own, s.pools.groups.room(own)))
	}
}

// Disconnect undoes Connect when the connection has ended.
func (s *Accounts) Disconnect(c *Caller) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c.Account.conns--
	c.Account.Unsent.forget(c)
}

// Sweep forgets the accounts that can be forgotten at a time, and returns how many are left.
func (s *Accounts) Sweep(now time.Time) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sweepAt = 0
	s.sweepLocked(now)
	return len(s.byPrincipal)
}

// sweepLocked forgets accounts without connections whose rate limit has recovered. The next sweep comes when the
// number of accounts has doubled, so the cost per connection is small.
func (s *Accounts) sweepLocked(now time.Time) {
	if len(s.byPrincipal) < s.sweepAt {
		return
	}
	for id, a := range s.byPrincipal {
		if r := a.rates.Load(); a.conns == 0 && a.connectRate.TokensAt(now) >= float64(a.connectRate.Burst()) &&
			a.changes.TokensAt(now) >= float64(a.changes.Burst()) && a.published.Idle(r.publish.Bytes, now) &&
			a.read.Idle(r.read.Bytes, now) && a.groups.Load() == 0 {
			delete(s.byPrincipal, id)
		}
	}
	s.sweepAt = max(accountsKept, 2*len(s.byPrincipal))
}
