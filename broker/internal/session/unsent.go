package session

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/waxwing-mq/waxwing/internal/tick"
)

// readsMax is how many deliveries of one connection are read at once, for all its subscriptions together.
const readsMax = 2

// readBuffers holds buffers for deliveries until they are in the outbox.
var readBuffers = sync.Pool{New: func() any { return new([]byte) }}

// AcquireBuffer waits for a free read slot and returns a buffer for a delivery. It returns nil if ctx has ended, the
// outbox is full or the read quota is used up. The connection's subscriptions are then woken when there is space. The
// caller must call release if it gets a buffer.
func (c *Caller) AcquireBuffer(ctx context.Context) (buf *[]byte, release func()) {
	select {
	case c.reads <- struct{}{}:
	case <-ctx.Done():
		return nil, nil
	}

	// The size of a read is not known before, and a read returns at least one whole batch.
	reserved := max(c.Account.Unsent.readBytes, c.Node.Replica.View().LargestBatch())
	if !c.withinReadQuota() || !c.Output.HasRoom() || !c.Account.Unsent.reserve(c, reserved) {
		<-c.reads
		return nil, nil
	}

	taken := readBuffers.Get().(*[]byte)
	return taken, func() {
		if cap(*taken) <= 2*DeliverBytes { // Do not keep a buffer that a large batch has grown.
			readBuffers.Put(taken)
		}
		c.Account.Unsent.Sent(reserved)
		<-c.reads
	}
}

// HasRoom reports whether a subscription may deliver. If not, it is woken when there is space.
func (c *Caller) HasRoom() bool {
	return c.withinReadQuota() && c.Output.HasRoom() && c.Account.Unsent.below(&c.Account.Unsent.deliveries, c)
}

// wake lets everything that waits for space on this connection check again.
func (c *Caller) wake() {
	c.WakeStreams()
	tick.Wake(c.Input.room)
}

// Unsent counts what the connections of one identity have to send. It bounds the memory that clients can use by
// not reading, however many connections they open.
type Unsent struct {
	readBytes int          // The least that a read reserves. It reserves more if a larger batch is stored.
	total     atomic.Int64 // queued bytes, plus what the reads in progress have reserved
	pool      *pool        // bounds the counts of all identities together

	deliveries, answers sendThreshold
}

// sendThreshold is a number of unsent bytes, and the connections that wait until there are fewer.
type sendThreshold struct {
	hasRoom func(unsent int64) bool
	waiters atomic.Int32 // number of waiters; senders check it without the lock
	mu      sync.Mutex
	waiting map[*Caller]struct{} // Guarded by mu.
}

// newUnsent makes the count of one identity. Deliveries stop at maxBytes. Requests, whose answers need less memory,
// stop at twice that.
func newUnsent(maxBytes int64, readBytes int, p *pool) *Unsent {
	return &Unsent{readBytes: readBytes, pool: p,
		deliveries: sendThreshold{hasRoom: func(n int64) bool { return n < maxBytes && p.hasRoom(n) }},
		answers:    sendThreshold{hasRoom: func(n int64) bool { return n < 2*maxBytes && p.hasRoomForAnswers(n) }}}
}

// reserve reserves bytes for a read, or has the connection woken later.
func (u *Unsent) reserve(c *Caller, bytes int) bool {
	for u.below(&u.deliveries, c) {
		if n := u.total.Load(); u.deliveries.hasRoom(n) && u.total.CompareAndSwap(n, n+int64(bytes)) {
			u.pool.add(bytes)
			return true
		}
	}
	return false
}

// Full reports whether there is no space even for answers.
func (u *Unsent) Full() bool { return !u.answers.hasRoom(u.total.Load()) }

// below reports whether fewer bytes wait than the threshold. If not, the connection is woken later.
func (u *Unsent) below(threshold *sendThreshold, c *Caller) bool {
	if threshold.hasRoom(u.total.Load()) {
		return true
	}

	threshold.mu.Lock()
	defer threshold.mu.Unlock()

	if threshold.waiting == nil {
		threshold.waiting = map[*Caller]struct{}{}
	}

	threshold.waiting[c] = struct{}{}
	threshold.waiters.Store(int32(len(threshold.waiting)))
	u.pool.await(u)

	// Check again: if bytes were freed before c was registered, nobody may come to wake it.
	return threshold.hasRoom(u.total.Load())
}

// Add counts bytes that wait to be sent.
func (u *Unsent) Add(n int) int64 {
	u.pool.add(n)
	return u.total.Add(int64(n))
}

// Sent subtracts bytes that were sent or dropped, and wakes as many connections as may have space now.
func (u *Unsent) Sent(n int) {
	u.Add(-n)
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
		for _, c := range threshold.take(u.total.Load(), u.readBytes) {
			c.wake()
		}
	}
}

// take removes and returns the connections to wake while unsent bytes are queued. It expects each to read readBytes,
// and wakes only as many as fit.
func (t *sendThreshold) take(unsent int64, readBytes int) (woken []*Caller) {
	if !t.hasRoom(unsent) {
		return nil
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	for c := range t.waiting {
		if !t.hasRoom(unsent) {
			break
		}
		unsent += int64(readBytes)
		delete(t.waiting, c)
		woken = append(woken, c)
	}

	t.waiters.Store(int32(len(t.waiting)))
	return woken
}

// forget removes a connection that has ended.
func (u *Unsent) forget(c *Caller) {
	for _, threshold := range []*sendThreshold{&u.deliveries, &u.answers} {
		threshold.mu.Lock()
		delete(threshold.waiting, c)
		threshold.mu.Unlock()
	}
}
