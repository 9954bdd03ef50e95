package session

import (
	"math"
	"sync"
	"sync/atomic"
)

// Unsent counts what the connections of one identity have to send. It bounds the memory that clients can use by
// not reading, however many connections they open. Front ends count their bytes through a Share.
type Unsent struct {
	maxBytes   int64
	readBytes  int   // The least that a read reserves. It reserves more if a larger batch is stored.
	pool       *pool // bounds the counts of all identities together
	shareWaits *waitMetrics

	total   atomic.Int64 // queued bytes, plus what the reads in progress have reserved
	held    atomic.Int64 // queued bytes, plus what ReadBuffer.Admit has allowed the reads in progress
	holders atomic.Int64 // shares that are not empty

	deliveries, answers sendThreshold
}

// sendThreshold is a number of unsent bytes, and the shares that wait until there are fewer.
type sendThreshold struct {
	hasRoom func(unsent, wanted int64) bool // wanted is the size of the next delivery, or 0 if that is unknown
	waits   *waitMetrics
	waiters atomic.Int32 // number of waiters; senders check it without the lock

	mu          sync.Mutex
	waiting     map[*Share]int64 // Guarded by mu. The size that each wants.
	leastWanted int64            // Guarded by mu. No waiter wants less.
}

// newUnsent makes the count of one identity. Deliveries stop at maxBytes. Requests, whose answers need less memory,
// stop at twice that.
func newUnsent(maxBytes int64, readBytes int, p *pool, waits *budgetWaits) *Unsent {
	u := &Unsent{maxBytes: maxBytes, readBytes: readBytes, pool: p, shareWaits: waits.unsentShare}
	u.deliveries = sendThreshold{waits: waits.unsent,
		hasRoom: func(n, wanted int64) bool { return n < maxBytes && p.hasRoom(n) && u.fits(u.held.Load(), wanted) }}
	u.answers = sendThreshold{waits: waits.unsent,
		hasRoom: func(n, _ int64) bool { return n < 2*maxBytes && p.hasRoomForAnswers(n) }}
	return u
}

// capacity returns the bytes at which deliveries stop, given what other identities hold now.
func (u *Unsent) capacity() int64 {
	total := u.total.Load()
	return total + min(u.maxBytes-total, u.pool.room(total))
}

// divided returns how much of a capacity is divided into shares. The rest is for records that exceed their share.
func divided(capacity int64) int64 { return capacity - capacity/4 }

// fits reports whether an identity that holds some bytes may add a delivery that cannot be split. Any size fits beside
// connections that keep to their shares. Beyond that, a delivery may take an eighth of what is free, so that slow
// consumers of large records leave room for smaller ones.
func (u *Unsent) fits(held, size int64) bool {
	if size <= shareBytesMin {
		return true
	}
	capacity := u.capacity()
	return held < divided(capacity) || size <= (capacity-held)/8
}

// reserve reserves bytes for a read, or has the share's connection woken later.
func (u *Unsent) reserve(s *Share, bytes int64) bool {
	for u.below(&u.deliveries, s, 0) {
		if n := u.total.Load(); u.deliveries.hasRoom(n, 0) && u.total.CompareAndSwap(n, n+bytes) {
			u.pool.add(int(bytes))
			return true
		}
	}
	return false
}

// Full reports whether there is no space even for answers.
func (u *Unsent) Full() bool { return !u.answers.hasRoom(u.total.Load(), 0) }

// below reports whether the threshold leaves room for the wanted bytes. If not, the share's connection is woken later.
func (u *Unsent) below(threshold *sendThreshold, s *Share, wanted int64) bool {
	if threshold.hasRoom(u.total.Load(), wanted) {
		return true
	}

	threshold.mu.Lock()
	defer threshold.mu.Unlock()

	if threshold.waiting == nil {
		threshold.waiting = map[*Share]int64{}
	}

	// Several streams of a share may wait. After a wake-up, each asks again.
	least, waits := threshold.waiting[s]
	if !waits {
		least = wanted
		threshold.waits.Begin()
	}

	threshold.waiting[s] = min(least, wanted)
	threshold.leastWanted = min(threshold.leastWanted, wanted)
	threshold.waiters.Store(int32(len(threshold.waiting)))
	u.pool.await(u)

	// Check again: if bytes were freed before s was registered, nobody may come to wake it.
	return threshold.hasRoom(u.total.Load(), wanted)
}

// Add counts bytes that wait to be sent.
func (u *Unsent) Add(n int) int64 {
	u.held.Add(int64(n))
	u.pool.add(n)
	return u.total.Add(int64(n))
}

// Sent subtracts bytes that were sent or dropped, and wakes as many connections as may have space now.
func (u *Unsent) Sent(n int) {
	u.held.Add(int64(-n))
	u.release(int64(n))
}

// release lowers the total, and wakes as many connections as may have space now.
func (u *Unsent) release(bytes int64) {
	u.pool.add(int(-bytes))
	u.total.Add(-bytes)
	u.admit()
	u.pool.wake()
}

// admit implements poolWaiter.
func (u *Unsent) admit() {
	for _, threshold := range []*sendThreshold{&u.deliveries, &u.answers} {
		if threshold.waiters.Load() == 0 {
			continue
		}
		u.pool.await(u)
		for _, s := range threshold.take(u.total.Load(), u.readBytes) {
			s.caller.wake()
		}
	}
}

// take removes and returns the shares to wake while unsent bytes are queued. It expects each to read readBytes, and
// wakes only as many as fit.
func (t *sendThreshold) take(unsent int64, readBytes int) (woken []*Share) {
	if !t.hasRoom(unsent, 0) {
		return nil
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	// Large records can wait for minutes. Other deliveries must not pay for a look at each of them.
	if !t.hasRoom(unsent, t.leastWanted) {
		return nil
	}

	least := int64(math.MaxInt32)
	for s, wanted := range t.waiting {
		if !t.hasRoom(unsent, 0) {
			return woken
		}
		if !t.hasRoom(unsent, wanted) {
			least = min(least, wanted)
			continue
		}
		unsent += int64(readBytes)
		t.removeLocked(s)
		woken = append(woken, s)
	}

	t.leastWanted = least
	return woken
}

// forget removes a share that has ended.
func (t *sendThreshold) forget(s *Share) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, waits := t.waiting[s]; waits {
		t.removeLocked(s)
	}
}

func (t *sendThreshold) removeLocked(s *Share) {
	delete(t.waiting, s)
	t.waiters.Store(int32(len(t.waiting)))
	t.waits.End()
}
