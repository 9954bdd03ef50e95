package accept

import (
	"cmp"
	"container/list"
	"context"
	"crypto/tls"
	"hash/maphash"
	"net"
	"net/netip"
	"runtime"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/coalesce"
	"github.com/waxwing-mq/waxwing/internal/guard"
)

// The default limits of a port.
const (
	AtOnceDefault    = 1_024
	PerSecondDefault = 2_000
)

const (
	handshakeTimeout = 5 * time.Second // does not include the wait for a slot

	// evictAfter is how long a handshake must have waited for its client before any new connection may replace it. Even a
	// client that is far away, or busy, has answered by then.
	evictAfter = time.Second

	// hostGroupCount is the number of groups into which hosts are hashed. It is fixed, so that unauthenticated clients
	// cannot make a Limiter grow.
	hostGroupCount = 128
)

// LimitError names the limit that has ended a handshake.
type LimitError string

// The limits, by their keys in the configuration.
const (
	ErrAtOnce    LimitError = "handshakes_at_once"
	ErrPerSecond LimitError = "handshakes_per_second"
)

func (e LimitError) Error() string { return "the limit limits." + string(e) + " is reached" }

// Limiter bounds the handshakes of one port. Many may be pending, because most of that time is spent waiting for the
// client. Only a few are processed at once, and hosts take turns. So a storm of new clients leaves processor time to
// connected clients and to raft: a leader whose heartbeats are late loses its role.
type Limiter struct {
	Slots chan struct{} // one per handshake that is being processed; served in order
	max   int           // the most pending handshakes
	rate  *rate.Limiter
	seed  maphash.Seed

	waiting chan struct{} // one per connection that waits in Pace

	mu      sync.Mutex
	pending int // Guarded by mu. Handshakes under way.
	groups  [hostGroupCount]hostGroup
}

// hostGroup holds the limits and the pending handshakes of the hosts with the same hash.
type hostGroup struct {
	rate *rate.Limiter // the group's equal part of the port's rate, which other groups cannot use up
	turn chan struct{} // cap 1: held by the group's one handshake that waits for a slot

	paced chan struct{} // one per handshake that Pace has let through

	phases [phaseCount]list.List // Guarded by Limiter.mu. The pending handshakes in each phase, the oldest first.
}

// phase is how far a handshake has got.
type phase uint8

const (
	silent   phase = iota // the client has not sent its first message
	answered              // the server has answered, and waits for the client
	queued                // the handshake waits for a slot, or has one; this comes before answered
	phaseCount
)

func (g *hostGroup) len() int {
	return g.phases[silent].Len() + g.phases[answered].Len() + g.phases[queued].Len()
}

// NewLimiter makes the limiter of one port.
func NewLimiter(atOnce, perSecond int) *Limiter {
	l := &Limiter{Slots: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2)), max: atOnce,
		rate: rate.NewLimiter(rate.Limit(perSecond), perSecond), seed: maphash.MakeSeed(),
		waiting: make(chan struct{}, waitingPerHandshake*atOnce)}
	for i := range l.groups {
		g := &l.groups[i]
		g.rate = rate.NewLimiter(rate.Limit(perSecond/hostGroupCount), perSecond/hostGroupCount)
		g.turn = make(chan struct{}, 1)
		g.paced = make(chan struct{}, max(1, atOnce/2))
	}
	return l
}

// groupOf returns the group of a host. Only the first 64 bits of an IPv6 address count, because one host often has a
// whole /64.
func (l *Limiter) groupOf(remote net.Addr) *hostGroup {
	address, _ := netip.ParseAddrPort(remote.String())
	host := address.Addr().As16()
	if address.Addr().Unmap().Is6() {
		clear(host[8:])
	}
	return &l.groups[maphash.Bytes(l.seed, host[:])%hostGroupCount]
}

// Admit lets a connection begin its handshake, and sets its deadline. It does not block. At the limit it evicts another
// handshake, or returns nil if none may be evicted. The caller must call Release on the result.
func (l *Limiter) Admit(raw net.Conn) *Conn {
	now := time.Now()
	c := &Conn{GuardConn: identity.Guard(raw), limiter: l, group: l.groupOf(raw.RemoteAddr()),
		deadline: now.Add(handshakeTimeout), evicted: make(chan struct{})}

	l.mu.Lock()
	defer l.mu.Unlock()

	if l.pending >= l.max {
		victim := l.victimLocked(c.group, now)
		if victim == nil {
			return nil
		}
		victim.leaveLocked()
		close(victim.evicted)
		victim.Close()
	}

	c.SetDeadline(c.deadline)
	c.enterLocked(silent)
	return c
}

// victimLocked chooses the handshake to evict for a new connection of the group own, or returns nil. It prefers:
//  1. the handshake that has waited longest for its client, if that is evictAfter or more;
//  2. a handshake of the largest group, if that group has more than twice as many as own;
//  3. a handshake of own whose client has sent nothing, and which has therefore cost no work yet.
func (l *Limiter) victimLocked(own *hostGroup, now time.Time) (late *Conn) {
	largest := own
	for i := range l.groups {
		g := &l.groups[i]
		if g.len() > largest.len() {
			largest = g
		}
		for _, c := range []*Conn{g.oldest(silent), g.oldest(answered)} {
			if c != nil && now.Sub(c.since) >= evictAfter && (late == nil || c.since.Before(late.since)) {
				late = c
			}
		}
	}

	if largest.len() > 2*own.len()+1 {
		return cmp.Or(late, largest.oldest(silent), largest.oldest(queued), largest.oldest(answered))
	}
	return cmp.Or(late, own.oldest(silent))
}

func (g *hostGroup) oldest(p phase) *Conn {
	if first := g.phases[p].Front(); first != nil {
		return first.Value.(*Conn)
	}
	return nil
}

// Conn is a connection during its handshake. TLS goes on using it afterwards.
type Conn struct {
	*identity.GuardConn
	limiter  *Limiter
	group    *hostGroup
	hasSlot  bool          // owned by the goroutine of the handshake
	deadline time.Time     // when the client's time is up, not counting the wait for a slot
	evicted  chan struct{} // closed when another connection has replaced it

	phase phase         // Guarded by Limiter.mu.
	since time.Time     // Guarded by Limiter.mu. When the phase began.
	entry *list.Element // Guarded by Limiter.mu. Its element in the phase's list; nil once it is not pending.
}

// handshakeBoundary covers package tls, which parses the messages and certificates of strangers. It does not cover the
// callbacks of the config, which change limiters and caches.
var handshakeBoundary = guard.Boundary{Decoder: guard.TLS, Stateless: []string{"identity/accept.(*Conn).Handshake."}}

// Handshake does the server's part of TLS with a config of identity.Source. Afterwards the connection still counts
// against the limits until Release, and keeps its deadline until the caller clears it. An error is a LimitError, a
// *guard.PanicError, or an error of package tls.
func (c *Conn) Handshake(ctx context.Context, conf *tls.Config) (*tls.Conn, error) {
	// Package tls calls GetConfigForClient after the client's first message, and before the expensive cryptography.
	next := conf.GetConfigForClient
	conf.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if err := c.awaitSlot(ctx); err != nil {
			c.SetWriteDeadline(time.Unix(1, 0)) // no alert: a client would take it for a refusal of its certificate
			return nil, err
		}
		return next(hello)
	}

	t := tls.Server(&coalesce.Conn{Conn: c}, conf)
	err := handshakeBoundary.Run(func() error { return t.HandshakeContext(ctx) })
	select {
	case <-c.evicted: // eviction closes the connection, so err would hide the real cause
		return nil, ErrAtOnce
	default:
		return t, err
	}
}

// awaitSlot applies the rate limits and waits for a slot. It runs after the client's first message, because until then
// the connection has cost only memory.
func (c *Conn) awaitSlot(ctx context.Context) error {
	// Both rates are charged, and either one is enough. So a flood that uses up the port's rate leaves other hosts theirs.
	portAllows := c.limiter.rate.Allow()
	groupAllows := c.group.rate.Allow()
	if !portAllows && !groupAllows {
		return ErrPerSecond
	}

	// Only one handshake of each group waits for a slot at a time, so the groups take turns.
	c.advance(queued)
	began := time.Now()
	if err := c.acquire(ctx, c.group.turn); err != nil {
		return err
	}

	err := c.acquire(ctx, c.limiter.Slots)
	<-c.group.turn
	c.hasSlot = err == nil
	c.SetDeadline(c.deadline.Add(time.Since(began))) // the wait in the queue does not count against the client
	return err
}

// acquire waits for room in a semaphore, unless the connection is evicted or ctx ends first.
func (c *Conn) acquire(ctx context.Context, semaphore chan<- struct{}) error {
	select {
	case semaphore <- struct{}{}:
		return nil
	case <-c.evicted:
		return ErrAtOnce
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Write releases the slot before the server's first answer. The expensive part is done by then, and the handshake waits
// for the client next.
func (c *Conn) Write(p []byte) (int, error) {
	if c.hasSlot {
		c.releaseSlot()
		c.advance(answered)
	}
	return c.GuardConn.Write(p)
}

func (c *Conn) releaseSlot() {
	c.hasSlot = false
	<-c.limiter.Slots
}

// Compute waits for one of the port's slots, and runs work in it. It is for the cryptography that follows a handshake,
// so work must not wait for anything. It may be called after Release.
func (c *Conn) Compute(work func()) {
	c.limiter.Slots <- struct{}{}
	defer func() { <-c.limiter.Slots }()

	work()
}

// advance begins a phase, unless the connection was evicted.
func (c *Conn) advance(p phase) {
	c.limiter.mu.Lock()
	defer c.limiter.mu.Unlock()
	if c.leaveLocked() {
		c.enterLocked(p)
	}
}

func (c *Conn) enterLocked(p phase) {
	c.phase = p
	c.since = time.Now()
	c.entry = c.group.phases[p].PushBack(c)
	c.limiter.pending++
}

func (c *Conn) leaveLocked() (wasPending bool) {
	if c.entry == nil {
		return false
	}
	c.group.phases[c.phase].Remove(c.entry)
	c.entry = nil
	c.limiter.pending--
	return true
}

// Release stops counting the handshake against the limits, and reports whether the connection was evicted. Call it
// once.
func (c *Conn) Release() (evicted bool) {
	if c.hasSlot {
		c.releaseSlot()
	}
	c.limiter.mu.Lock()
	defer c.limiter.mu.Unlock()
	return !c.leaveLocked()
}
