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
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkagroup"
	"github.com/waxwing-mq/waxwing/broker/internal/quota"
	"github.com/waxwing-mq/waxwing/identity"
)

// Account holds the quotas and budgets that all connections of one identity share. It outlives the last connection
// until its rate limits have recovered, its traffic is no longer recent, and its quotas have no debt. Otherwise a
// client could reset them by reconnecting.
type Account struct {
	principal   identity.Principal
	conns       int           // Guarded by Accounts.mu.
	connectRate *rate.Limiter // Limits new connections.
	failures    *rate.Limiter // Limits failed requests.
	changes     *rate.Limiter // Limits lines in the audit log of changes, which is trimmed by age only.

	rates           atomic.Pointer[rates] // Caches the quotas of the policy. It is never nil.
	published, read quota.Meter
	commanded       quota.Meter // Meters what the identity writes to the raft log besides records and acknowledgements.
	metadata        quota.Meter // Meters the large metadata of Kafka's commits.
	Unpacked        quota.Meter // Meters what Kafka batches unpack to beyond the usual compression ratio.
	compacted       quota.Meter // Meters publishes to compacted topics while compaction is behind.
	tiered          quota.Meter // Meters publishes to tiered topics while tiering is behind.

	Unsent       *Unsent      // bytes that clients have not read yet
	OpenRequests atomic.Int64 // requests to responders that have no answer yet
	Partitions   atomic.Int64 // partitions in which subscriptions have a position
	groups       atomic.Int64 // on the leader: bytes of the group coordinators that this identity has started

	receiving      Budget // large requests that are being received
	decoded        Budget // requests and answers that a front end holds in a form that is larger than on the wire
	publishes      Budget // unanswered publishes
	commands       Budget // other commands that are being tried or applied; see Caller.Admit
	creations      Budget // topics that auto_create rules are creating; it counts topics, not bytes
	NewWindows     Budget // what unanswered Kafka batches may add to the identity's producerstate.KafkaShare
	Unpacking      Budget // a lock: under a publish quota, one compressed Kafka batch is unpacked at a time
	Matching       Budget // a lock: regular expressions of Kafka consumers are matched for one request or review at a time
	Searching      Budget // a lock: see Caller.Search
	LeaderRequests Budget // open requests to the leader about Kafka groups; it counts requests, not bytes
	Surveys        Budget // running measurements of all groups, for the web page; it counts them, too
	requests       Budget // open requests of a front end that reads several at once
	streams        Budget // open streams, and their positions

	Commits kafkagroup.CommitOrder

	fetched, fetchedFromStart usedTopics // partitions of queues; see NoteFetch
}

// Accounts are the accounts of all identities that are connected to a node.
type Accounts struct {
	limits       Limits
	pools        pools
	waits        budgetWaits
	unprivileged Budget // Replaces Account.receiving for all identities without any right together.

	mu          sync.Mutex
	byPrincipal map[identity.Principal]*Account // Guarded by mu.
	sweepAt     int                             // Guarded by mu. The number of accounts that triggers the next sweep.
}

// accountsKept is the number of accounts at which the node first looks for accounts to forget.
const accountsKept = 1024

// AllNewWindows is the size of Account.NewWindows. Acquiring it waits for all unanswered batches, and holds up others.
const AllNewWindows = 1 << 30

// surveysMax limits Account.Surveys. The time and memory of each grow with the number of groups.
const surveysMax = 2

// Limits of Account.LeaderRequests. The leader takes only 64 requests of a node at once, and an identity can make its
// own groups slow to answer.
const (
	leaderRequestsMax = 4
	leaderRequestWait = 2 * time.Second
)

// NewAccounts makes the accounts of a node. r may be nil.
func NewAccounts(l Limits, r prometheus.Registerer) *Accounts {
	p := newPools(&l, r)
	waits := newBudgetWaits(r)
	return &Accounts{limits: l, pools: p, waits: waits,
		unprivileged: Budget{max: 2 * (UsualBatchBytes + frameSlack), pool: p.receiving, waits: waits.receiving},
		byPrincipal:  map[identity.Principal]*Account{}, sweepAt: accountsKept}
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
		return nil, a.limits.reached("connects_per_second", "keep connections open")
	}
	if account.conns >= a.limits.ConnectionsPerIdentity {
		return nil, a.limits.reached("connections_per_identity", "close a connection first")
	}

	account.conns++
	return account, nil
}

// account is accountLocked for work that belongs to no connection.
func (a *Accounts) account(p identity.Principal) *Account {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.accountLocked(p, time.Now())
}

// accountLocked returns the account of an identity. It makes one if there is none.
func (a *Accounts) accountLocked(p identity.Principal, now time.Time) *Account {
	if account := a.byPrincipal[p]; account != nil {
		return account
	}
	a.sweepLocked(now)

	limits, waits := &a.limits, &a.waits
	bytes := limits.InFlightBytes
	account := &Account{
		principal:   p,
		connectRate: rate.NewLimiter(rate.Limit(limits.ConnectsPerSecond), limits.ConnectsPerSecond),
		failures:    rate.NewLimiter(rate.Limit(limits.FailuresPerSecond), failuresBurst*limits.FailuresPerSecond),
		changes:     rate.NewLimiter(rate.Limit(limits.ChangesPerDay)/(24*3600), limits.ChangesPerDay),

		publishes:      Budget{max: bytes, wait: budgetWait, pool: a.pools.publishes, waits: waits.publishes},
		receiving:      Budget{max: bytes, pool: a.pools.receiving, waits: waits.receiving},
		decoded:        Budget{max: bytes, pool: a.pools.decoded, waits: waits.decoded},
		requests:       Budget{max: bytes, pool: a.pools.open},
		streams:        Budget{max: math.MaxInt, pool: a.pools.open},
		commands:       Budget{max: commandBytesMax, waits: waits.commands},
		creations:      Budget{max: creationsMax, waits: waits.turns},
		NewWindows:     Budget{max: AllNewWindows, waits: waits.turns},
		Unpacking:      Budget{max: 1, waits: waits.turns},
		Matching:       Budget{max: 1, waits: waits.turns},
		Searching:      Budget{max: 1, waits: waits.turns},
		LeaderRequests: Budget{max: leaderRequestsMax, wait: leaderRequestWait, waits: waits.turns},
		Surveys:        Budget{max: surveysMax, waits: waits.turns},
		Unsent:         newUnsent(int64(bytes), min(limits.BatchBytes, UsualBatchBytes), a.pools.unsent, waits),
	}
	account.rates.Store(&rates{})

	a.byPrincipal[p] = account
	return account
}

// groupsBytesMax bounds Account.groups, however much memory the node has.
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
	c.Unsent.Close()
}

// Sweep forgets the accounts that are idle at the time now, and returns how many accounts are left.
func (a *Accounts) Sweep(now time.Time) int {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.sweepAt = 0
	a.sweepLocked(now)
	return len(a.byPrincipal)
}

// sweepLocked forgets idle accounts. It runs only when the number of accounts has doubled since the last sweep, so the
// cost per connection is small.
func (a *Accounts) sweepLocked(now time.Time) {
	if len(a.byPrincipal) < a.sweepAt {
		return
	}
	for id, account := range a.byPrincipal {
		if account.idleLocked(now) {
			delete(a.byPrincipal, id)
		}
	}
	a.sweepAt = max(accountsKept, 2*len(a.byPrincipal))
}

// idleLocked reports whether the account can be forgotten without letting its identity escape a limit.
func (a *Account) idleLocked(now time.Time) bool {
	if a.conns != 0 || a.groups.Load() != 0 {
		return false
	}

	recovered := a.connectRate.TokensAt(now) >= float64(a.connectRate.Burst()) &&
		a.changes.TokensAt(now) >= float64(a.changes.Burst())
	quotas := a.rates.Load()
	paid := a.commanded.Idle(quotas.commands(), now) && a.metadata.Idle(quotas.publish.Bytes, now)
	return recovered && paid && a.published.Idle(quotas.publish.Bytes, now) && a.read.Idle(quotas.read.Bytes, now)
}
