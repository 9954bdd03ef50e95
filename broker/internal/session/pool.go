package session

import (
	"fmt"
	"math"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/readbudget"
	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/protocol"
)

// pools divide the memory that a node has for its clients. They are separate because a request holds bytes of one pool
// while it waits for another, so a single pool could deadlock. Without a memory limit all are nil.
type pools struct{ receiving, decoded, publishes, unsent, open, groups *pool }

func newPools(l *Limits, r prometheus.Registerer) pools {
	if l.MemoryBytes == 0 {
		return pools{}
	}

	part := func(name string, divisor int) *pool {
		p := &pool{size: int64(l.MemoryBytes / divisor)}
		registerUsedRatio(r, name, func() float64 { return float64(p.used.Load()) / float64(p.size) })
		return p
	}

	return pools{receiving: part("receiving", receivingDivisor), decoded: part("decoded", 64),
		publishes: part("publishes", 32), unsent: part("unsent", 16), open: part("open", OpenDivisor),
		groups: part("groups", GroupsDivisor)}
}

// NewReadBudget makes the budget for the reads that a node makes by itself. r may be nil.
func NewReadBudget(l Limits, r prometheus.Registerer) *readbudget.Budget {
	budget := readbudget.New(l.MemoryBytes)
	if l.MemoryBytes > 0 {
		registerUsedRatio(r, "reads", budget.UsedRatio)
	}
	budget.Waits = newWaitMetrics(r, "reads")
	return budget
}

// ReadReservation returns a reservation of memory for reads of the given size that the node makes to answer the caller,
// such as searches.
func (c *Caller) ReadReservation(bytes int) *readbudget.Reservation {
	largest := c.Node.Replica.View().LargestBatch()
	return c.Node.Reads.For(string(c.Peer.Principal), readbudget.ReadBytes(bytes, largest))
}

func registerUsedRatio(r prometheus.Registerer, part string, ratio func() float64) {
	promauto.With(r).NewGaugeFunc(prometheus.GaugeOpts{Name: "waxwing_memory_used_ratio",
		Help: "With a memory limit, the fraction of each memory pool that clients use. Some clients wait from 0.5, and all " +
			"wait at 1.5.",
		ConstLabels: prometheus.Labels{"part": part}}, ratio)
}

// receivingDivisor gives 1/16 of the node's memory to requests that are being received.
const receivingDivisor = 16

// The node's memory, divided by these, is what all identities share.
const (
	OpenDivisor         = 16 // for subscriptions and open requests
	GroupsDivisor       = 16 // for native groups that are being consumed
	KafkaMembersDivisor = 32
)

// noMemory is the error for something that is refused because a pool, or the identity's part of it, is used up.
func noMemory(c *Caller, what string) *apierror.Error {
	limit := fmt.Sprintf("limits.in_flight_bytes (%d)", c.Node.Limits.InFlightBytes)
	if bytes := c.Node.Limits.MemoryBytes; bytes > 0 {
		limit += fmt.Sprintf(" or their share of the memory (%v)", units.Bytes(bytes))
	}
	return apierror.Rejected(protocol.CodeOverloaded, fmt.Sprintf(
		"%s of %s take up %s on node %s; try again later, or ask the operator to raise it", what, c.Peer.Principal, limit,
		c.Node.ID))
}

// pool is memory that all identities share. An identity gets more while it holds less than is free. So identities that
// take all they can end up with equal shares, and leave one more share free (docs/internals/resources.md). A nil pool
// has no limit.
type pool struct {
	size int64
	used atomic.Int64

	mu      sync.Mutex
	waiting map[poolWaiter]struct{} // Guarded by mu.
}

// poolWaiter is the account of one identity in a pool.
type poolWaiter interface {
	// admit wakes the account's waiters that have room now. If others are left, it calls await again.
	admit()
}

// hasRoom reports whether an identity that holds own bytes may take more. Identities that never give anything back can
// fill the pool. So there is a reserve of half the pool's size for identities that hold less than 1/64 of it.
func (p *pool) hasRoom(own int64) bool {
	if p == nil {
		return true
	}
	used := p.used.Load()
	return own < p.size-used || own < p.size/64 && used < p.size*3/2
}

// hasRoomFor is hasRoom for a request of n bytes. A request for more than a quarter of the pool may use only the first
// half of the reserve, because a client can announce a large frame and then send nothing.
func (p *pool) hasRoomFor(own, n int64) bool {
	if !p.hasRoom(own) {
		return false
	}
	return p == nil || n <= p.size/4 || p.used.Load()+min(n, p.size) <= p.size*5/4
}

// hasRoomForAnswers is hasRoom for answers, which clients need to make progress. It allows twice the pool's size, and
// never stops an identity that holds little.
func (p *pool) hasRoomForAnswers(own int64) bool {
	return p == nil || own < 2*p.size-p.used.Load() || own < p.size/64
}

// room returns how much more an identity may take at once, so that it holds no more than is free.
func (p *pool) room(own int64) int64 {
	if p == nil {
		return math.MaxInt64
	}
	used := p.used.Load()

	// Each byte taken also lowers what is free, hence the half. The second term is the reserve of hasRoom.
	return max((p.size-used-own)/2, min(p.size/64-own, p.size*3/2-used))
}

// mostFor returns what an identity with the given limit can hold if it is alone in the pool.
func (p *pool) mostFor(limit int64) int64 {
	if p == nil {
		return limit
	}
	return min(limit, p.size/2)
}

// add counts bytes. After a negative number, call wake.
func (p *pool) add(n int) {
	if p != nil {
		p.used.Add(int64(n))
	}
}

// await makes the next wake call w.admit. The caller must check for room again afterwards.
func (p *pool) await(w poolWaiter) {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.waiting == nil {
		p.waiting = map[poolWaiter]struct{}{}
	}
	p.waiting[w] = struct{}{}
}

// wake calls all waiters, in random order. The caller must hold no lock of an account.
func (p *pool) wake() {
	if p == nil {
		return
	}
	p.mu.Lock()
	waiting := p.waiting
	p.waiting = nil
	p.mu.Unlock()
	for w := range waiting {
		w.admit()
	}
}
