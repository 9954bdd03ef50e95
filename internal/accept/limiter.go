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
	"github.com/waxwing-mq/waxwing/internal/guard"
)

// The default limits of a port.
const (
	AtOnceDefault    = 1_024
	PerSecondDefault = 2_000
)

const (
	handshakeTimeout = 5 * time.Second // for the client's part

	// evictAfter is how long an answered handshake must have waited for its client before a new connection from the
	// same host may replace it. A client that is far away, or busy, has answered by then.
	evictAfter = time.Second

	// shares is the number of groups into which hosts are hashed, so that strangers cannot make a Limiter grow.
	shares = 128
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
	max   int
	rate  *rate.Limiter
	seed  maphash.Seed

	mu      sync.Mutex
	pending int // Guarded by mu. Handshakes under way.
	shares  [shares]share
}

// share is what some hosts have of a port.
type share struct {
	rate *rate.Limiter // their equal part of the port's rate, which others cannot use up
	turn chan struct{} // cap 1: held by the one handshake that waits for a slot

	phases [phases]list.List // Guarded by Limiter.mu. Their pending handshakes, the oldest first.
}

// phase is how far a handshake has got.
type phase uint8

const (
	silent   phase = iota // the client has not sent its first message
	answered              // the next message is the client's
	queued                // it waits for a slot, or has one
	phases
)

func (s *share) len() int {
	return s.phases[silent].Len() + s.phases[answered].Len() + s.phases[queued].Len()
}

// NewLimiter makes the limiter of one port.
func NewLimiter(atOnce, perSecond int) *Limiter {
	l := &Limiter{Slots: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2)), max: atOnce,
		rate: rate.NewLimiter(rate.Limit(perSecond), perSecond), seed: maphash.MakeSeed()}
	for i := range l.shares {
		s := &l.shares[i]
		s.rate = rate.NewLimiter(rate.Limit(perSecond/shares), perSecond/shares)
		s.turn = make(chan struct{}, 1)
	}
	return l
}

// shareOf returns the share of a host. An IPv6 host often has a whole /64.
func (l *Limiter) shareOf(remote net.Addr) *share {
	address, _ := netip.ParseAddrPort(remote.String())
	host := address.Addr().As16()
	if address.Addr().Unmap().Is6() {
		clear(host[8:])
	}
	return &l.shares[maphash.Bytes(l.seed, host[:])%shares]
}

// Admit lets a connection begin its handshake, and sets its deadline. It does not block. At the limit it evicts another
// handshake, or returns nil if none deserves that. The caller must call Release.
func (l *Limiter) Admit(raw net.Conn) *Conn {
	now := time.Now()
	c := &Conn{GuardConn: identity.Guard(raw), limiter: l, share: l.shareOf(raw.RemoteAddr()),
		deadline: now.Add(handshakeTimeout), evicted: make(chan struct{})}

	l.mu.Lock()
	defer l.mu.Unlock()

	if l.pending >= l.max {
		victim := l.victimLocked(c.share, now)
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

// victimLocked chooses the handshake that makes room for one of own: the one whose client is latest, else one of a host
// that has far more than own, else one of own that has cost nothing yet.
func (l *Limiter) victimLocked(own *share, now time.Time) (late *Conn) {
	most := own
	for i := range l.shares {
		s := &l.shares[i]
		if s.len() > most.len() {
			most = s
		}
		for _, c := range []*Conn{s.oldest(silent), s.oldest(answered)} {
			if c != nil && now.Sub(c.since) >= evictAfter && (late == nil || c.since.Before(late.since)) {
				late = c
			}
		}
	}

	if most.len() > 2*own.len()+1 {
		return cmp.Or(late, most.oldest(silent), most.oldest(queued), most.oldest(answered))
	}
	return cmp.Or(late, own.oldest(silent))
}

func (s *share) oldest(p phase) *Conn {
	if first := s.phases[p].Front(); first != nil {
		return first.Value.(*Conn)
	}
	return nil
}

// Conn is a connection during its handshake. TLS goes on using it afterwards.
type Conn struct {
	*identity.GuardConn
	limiter  *Limiter
	share    *share
	hasSlot  bool          // owned by the goroutine of the handshake
	deadline time.Time     // the client's
	evicted  chan struct{} // closed when another connection has replaced it

	phase phase         // Guarded by Limiter.mu.
	since time.Time     // Guarded by Limiter.mu. When the phase began.
	entry *list.Element // Guarded by Limiter.mu. In the list of the phase; nil = it is not pending any more.
}

// handshakeBoundary covers package tls, which parses the messages and certificates of strangers. It does not cover the
// callbacks of the config, which change limiters and caches.
var handshakeBoundary = guard.Boundary{Decoder: guard.TLS, Stateless: []string{"internal/accept.(*Conn).Handshake."}}

// Handshake does the server's part of TLS with a config of identity.Source. The connection stays within the limits, and
// keeps its deadline, until the caller ends that. An error is a LimitError, a *guard.PanicError, or one of package tls.
func (c *Conn) Handshake(ctx context.Context, conf *tls.Config) (*tls.Conn, error) {
	next := conf.GetConfigForClient
	conf.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if err := c.awaitSlot(ctx); err != nil {
			c.SetWriteDeadline(time.Unix(1, 0)) // no alert: a client would take it for a refusal of its certificate
			return nil, err
		}
		return next(hello)
	}

	t := tls.Server(c, conf)
	err := handshakeBoundary.Run(func() error { return t.HandshakeContext(ctx) })
	select {
	case <-c.evicted:
		return nil, ErrAtOnce
	default:
		return t, err
	}
}

// awaitSlot follows the client's first message. Until then the connection has cost only memory.
func (c *Conn) awaitSlot(ctx context.Context) error {
	if ofPort, ofHost := c.limiter.rate.Allow(), c.share.rate.Allow(); !ofPort && !ofHost {
		return ErrPerSecond
	}

	c.advance(queued)
	began := time.Now()
	if err := c.take(ctx, c.share.turn); err != nil {
		return err
	}

	err := c.take(ctx, c.limiter.Slots)
	<-c.share.turn
	c.hasSlot = err == nil
	c.SetDeadline(c.deadline.Add(time.Since(began))) // time in the queue is not the client's
	return err
}

func (c *Conn) take(ctx context.Context, from chan<- struct{}) error {
	select {
	case from <- struct{}{}:
		return nil
	case <-c.evicted:
		return ErrAtOnce
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Write releases the slot: the expensive part is done, and the next message is the client's.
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

// advance begins a phase, unless the connection was evicted.
func (c *Conn) advance(p phase) {
	c.limiter.mu.Lock()
	defer c.limiter.mu.Unlock()
	if c.leaveLocked() {
		c.enterLocked(p)
	}
}

func (c *Conn) enterLocked(p phase) {
	c.phase, c.since, c.entry = p, time.Now(), c.share.phases[p].PushBack(c)
	c.limiter.pending++
}

func (c *Conn) leaveLocked() (wasPending bool) {
	if c.entry == nil {
		return false
	}
	c.share.phases[c.phase].Remove(c.entry)
	c.entry = nil
	c.limiter.pending--
	return true
}

// Release ends the handshake's part in the limits, and reports whether the connection was evicted. Call it once.
func (c *Conn) Release() (evicted bool) {
	if c.hasSlot {
		c.releaseSlot()
	}
	c.limiter.mu.Lock()
	defer c.limiter.mu.Unlock()
	return !c.leaveLocked()
}
