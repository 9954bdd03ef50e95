package quota

import (
	"math"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
)

const (
	// Burst is how much of its rate an idle identity may use at once.
	Burst = 250 * time.Millisecond

	windowSeconds = 5           // Traffic is averaged over this many seconds.
	idleAfter     = time.Minute // A meter may be forgotten after this long without traffic.
)

// Ticket is a place in the queue of a Meter: the bytes that were taken before it.
type Ticket = int64

// Meter counts the traffic of one identity in one direction, and is its token bucket. Bytes are taken first and paid
// for over time, so a batch of any size passes, and callers get their turns in order. Rates are bytes per second, and
// 0 means unlimited. A debt is kept in bytes, so a new rate also applies to those who wait.
//
// The zero value is ready, and many goroutines may use it.
type Meter struct {
	mu sync.Mutex
	// Guarded by mu.
	taken     Ticket  // all bytes taken so far
	paid      float64 // the bytes that the rate has covered by paidAt; at most a burst more than taken
	paidAt    time.Time
	throttled time.Time // when somebody last had to wait
	total     uint64
	newest    int64                     // the Unix second of the last count
	seconds   [windowSeconds + 1]uint64 // bytes by Unix second; a ring that ends at newest
}

// Take adds bytes to the queue, and returns the ticket at which they begin. A negative number gives bytes back. That
// shortens the queue instead of counting as paid, or the callers ahead would get their turns early.
func (m *Meter) Take(rate uint64, bytes int64) Ticket {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.payLocked(rate)
	before := m.taken
	m.taken += bytes
	return before
}

// Wait returns how long it takes until all bytes before a ticket are paid for, at most an hour.
func (m *Meter) Wait(rate uint64, t Ticket) time.Duration {
	if rate == 0 {
		return 0
	}

	m.mu.Lock()
	defer m.mu.Unlock()

	m.payLocked(rate)
	debt := float64(min(t, m.taken)) - m.paid // Bytes may have been given back since the ticket was issued.
	if debt <= 0 {
		return 0
	}

	m.throttled = m.paidAt
	return time.Duration(math.Ceil(min(debt/float64(rate), 3600)*1000)) * time.Millisecond
}

// payLocked credits the bytes that the rate has covered since the last call.
func (m *Meter) payLocked(rate uint64) {
	now := time.Now()
	m.paid = min(m.paid+float64(rate)*now.Sub(m.paidAt).Seconds(), float64(m.taken)+float64(rate)*Burst.Seconds())
	m.paidAt = now
}

// Count counts bytes that have passed this node.
func (m *Meter) Count(bytes int64) {
	m.mu.Lock()
	defer m.mu.Unlock()

	// Clear the slots of the seconds that have begun since the last count.
	now := time.Now().Unix()
	for s := max(m.newest+1, now-windowSeconds); s <= now; s++ {
		*m.secondLocked(s) = 0
	}

	m.newest = now
	*m.secondLocked(now) += uint64(bytes)
	m.total += uint64(bytes)
}

func (m *Meter) secondLocked(unix int64) *uint64 { return &m.seconds[uint64(unix)%(windowSeconds+1)] }

// Flow returns what was counted. The current second is not part of the rate, because it is incomplete.
func (m *Meter) Flow() protocol.Flow {
	m.mu.Lock()
	defer m.mu.Unlock()

	now := time.Now()
	recent := uint64(0)
	for s := now.Unix() - windowSeconds; s < now.Unix() && s <= m.newest; s++ {
		recent += *m.secondLocked(s)
	}
	return protocol.Flow{Bytes: m.total, BytesPerSecond: (recent + windowSeconds - 1) / windowSeconds,
		Throttled: now.Sub(m.throttled) < windowSeconds*time.Second}
}

// Idle reports whether the meter has neither recent traffic nor a debt at a time.
func (m *Meter) Idle(rate uint64, now time.Time) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return now.Sub(time.Unix(m.newest, 0)) > idleAfter &&
		(rate == 0 || m.paid+float64(rate)*now.Sub(m.paidAt).Seconds() >= float64(m.taken))
}
