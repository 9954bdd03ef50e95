package session

import (
	"container/list"
	"crypto/tls"
	"net"
	"runtime"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/waxwing-mq/waxwing/identity"
)

// evictAfter is how long a handshake must have waited for its client before a new connection may replace it. A client
// that is far away, or busy, has answered by then.
const evictAfter = time.Second

// HandshakeLimiter bounds handshakes. Many may be pending, because most of that time is spent waiting for the client.
// Only a few are processed at once, in the order in which their clients sent the first message. So a storm of new
// clients leaves processor time to connected clients and to raft: a leader whose heartbeats are late loses its role.
type HandshakeLimiter struct {
	Slots chan struct{} // one per handshake that is being processed; served in order
	max   int
	rate  *rate.Limiter

	mu      sync.Mutex
	pending int       // Guarded by mu. Handshakes under way.
	waiting list.List // Guarded by mu. Those that wait for their client, the longest first.
}

// NewHandshakeLimiter makes the limiter that all front ends of a node share.
func NewHandshakeLimiter(l Limits) *HandshakeLimiter {
	return &HandshakeLimiter{Slots: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2)), max: l.HandshakesAtOnce,
		rate: rate.NewLimiter(rate.Limit(l.HandshakesPerSecond), l.HandshakesPerSecond)}
}

// admit lets a connection begin its handshake, or returns nil if the limit is reached. At the limit, the pending
// handshake that has waited longest for its client is ended instead, so half-open connections keep nobody out.
func (d *HandshakeLimiter) admit(raw net.Conn) *PendingConn {
	now := time.Now()
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.pending >= d.max && !d.evictLocked(now) {
		return nil
	}
	d.pending++
	c := &PendingConn{GuardConn: identity.Guard(raw), limiter: d, deadline: now.Add(HandshakeTimeout)}
	c.SetDeadline(c.deadline)
	c.startWaitingLocked(now)
	return c
}

// evictLocked ends the handshake that has waited longest for its client, if that is at least evictAfter.
func (d *HandshakeLimiter) evictLocked(now time.Time) bool {
	first := d.waiting.Front()
	if first == nil {
		return false
	}
	c := first.Value.(*PendingConn)
	if now.Sub(c.waitingSince) < evictAfter {
		return false
	}
	d.waiting.Remove(first)
	d.pending--
	c.evicted = true
	c.Close()
	return true
}

// PendingConn is a connection during its handshake. The session goes on using it afterwards.
type PendingConn struct {
	*identity.GuardConn
	node     *Node
	port     identity.Port
	limiter  *HandshakeLimiter
	hasSlot  bool      // it has one; owned by the goroutine of the handshake
	deadline time.Time // the client's deadline

	waitingSince time.Time     // Guarded by HandshakeLimiter.mu. When it began to wait for the client.
	waitingEntry *list.Element // Guarded by HandshakeLimiter.mu. In HandshakeLimiter.waiting; nil = it does not wait.
	evicted      bool          // Guarded by HandshakeLimiter.mu. Another connection has replaced it.
}

// limitConfig makes the handshake wait for a slot after the client's first message. Until then it has cost only
// memory.
func (c *PendingConn) limitConfig(conf *tls.Config) *tls.Config {
	next := conf.GetConfigForClient
	conf.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		c.stopWaiting()
		began := time.Now()
		select {
		case c.limiter.Slots <- struct{}{}:
		case <-hello.Context().Done():
			return nil, hello.Context().Err()
		}
		c.hasSlot = true
		c.SetDeadline(c.deadline.Add(time.Since(began))) // time in the queue is not the client's
		return next(hello)
	}
	return conf
}

// Write releases the slot: the expensive part is done, and the next message is the client's.
func (c *PendingConn) Write(p []byte) (int, error) {
	if c.hasSlot {
		c.releaseSlot()
		c.limiter.mu.Lock()
		c.startWaitingLocked(time.Now())
		c.limiter.mu.Unlock()
	}
	return c.GuardConn.Write(p)
}

func (c *PendingConn) releaseSlot() {
	c.hasSlot = false
	<-c.limiter.Slots
}

func (c *PendingConn) startWaitingLocked(now time.Time) {
	c.waitingSince, c.waitingEntry = now, c.limiter.waiting.PushBack(c)
}

func (c *PendingConn) stopWaiting() {
	c.limiter.mu.Lock()
	defer c.limiter.mu.Unlock()
	c.stopWaitingLocked()
}

func (c *PendingConn) stopWaitingLocked() {
	if c.waitingEntry != nil {
		c.limiter.waiting.Remove(c.waitingEntry)
		c.waitingEntry = nil
	}
}

// Release ends the handshake's part in the limits, and reports whether the connection was evicted.
func (c *PendingConn) Release() (evicted bool) {
	if c.hasSlot {
		c.releaseSlot()
	}
	c.limiter.mu.Lock()
	defer c.limiter.mu.Unlock()
	c.stopWaitingLocked()
	if !c.evicted {
		c.limiter.pending--
	}
	return c.evicted
}
