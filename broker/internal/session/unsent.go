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

// acquireBuffer waits for a free read slot and returns a buffer for a delivery. It returns nil if ctx has ended or the
// outbox is full. In the second case the connection's subscriptions are woken when there is space. The caller must
// call releaseBuffer.
func (c *Caller) acquireBuffer(ctx context.Context) *[]byte {
	select {
	case c.reads <- struct{}{}:
	case <-ctx.Done():
		return nil
	}
	if c.Output.HasRoom() && c.Account.Unsent.reserve(c) {
		return readBuffers.Get().(*[]byte)
	}
	<-c.reads
	return nil
}

// releaseBuffer returns a buffer of acquireBuffer.
func (c *Caller) releaseBuffer(buf *[]byte) {
	if cap(*buf) <= 2*deliverBytes {
		readBuffers.Put(buf)
	}
	c.Account.Unsent.Sent(c.Account.Unsent.readBytes)
	<-c.reads
}

// hasRoom reports whether a subscription may deliver. If not, it is woken when there is space.
func (c *Caller) hasRoom() bool {
	return c.Output.HasRoom() && c.Account.Unsent.below(&c.Account.Unsent.deliveries, c)
}

// wake lets everything that waits for space on this connection check again.
func (c *Caller) wake() {
	c.WakeStreams()
	tick.Wake(c.Input.room)
}

// Unsent counts what the connections of one identity have to send. It bounds the memory that clients can use by
// not reading, however many connections they open.
type Unsent struct {
	readBytes int          // bytes that one read may have: the largest batch
	total     atomic.Int64 // queued bytes, plus readBytes for each read in progress

	deliveries, answers sendThreshold
}

// sendThreshold is a number of unsent bytes, and the connections that wait until there are fewer.
type sendThreshold struct {
	bytes   int64
	waiters atomic.Int32 // number of waiters; senders check it without the lock
	mu      sync.Mutex
	waiting map[*Caller]struct{} // Guarded by mu.
}

// newUnsent makes a count that stops deliveries at most bytes, and requests, which need less memory, at twice as many.
func newUnsent(most, read int) *Unsent {
	return &Unsent{readBytes: read, deliveries: sendThreshold{bytes: int64(most)},
		answers: sendThreshold{bytes: 2 * int64(most)}}
}

// reserve reserves bytes for a read, or has the connection woken later.
func (u *Unsent) reserve(c *Caller) bool {
	if u.Add(u.readBytes) <= u.deliveries.bytes+int64(u.readBytes) {
		return true
	}
	u.Sent(u.readBytes)
	return u.below(&u.deliveries, c) && u.reserve(c)
}

// Full reports whether there is no space even for answers.
func (u *Unsent) Full() bool { return u.total.Load() >= u.answers.bytes }

// below reports whether fewer bytes wait than the threshold. If not, the connection is woken later.
func (u *Unsent) below(m *sendThreshold, c *Caller) bool {
	if u.total.Load() < m.bytes {
		return true
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.waiting == nil {
		m.waiting = map[*Caller]struct{}{}
	}
	m.waiting[c] = struct{}{}
	m.waiters.Store(int32(len(m.waiting)))
	return u.total.Load() < m.bytes // if it was freed meanwhile, nobody may come to wake it
}

// Add counts bytes that wait to be sent.
func (u *Unsent) Add(n int) int64 { return u.total.Add(int64(n)) }

// Sent subtracts bytes that were sent or dropped, and wakes as many connections as may have space now.
func (u *Unsent) Sent(n int) {
	left := u.total.Add(-int64(n))
	for _, m := range []*sendThreshold{&u.deliveries, &u.answers} {
		for _, c := range m.take(left, u.readBytes) {
			c.wake()
		}
	}
}

// take returns the connections to wake when left bytes remain. Each may read one batch.
func (m *sendThreshold) take(left int64, read int) (woken []*Caller) {
	if left >= m.bytes || m.waiters.Load() == 0 {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for c := range m.waiting {
		if left >= m.bytes {
			break
		}
		left += int64(read)
		delete(m.waiting, c)
		woken = append(woken, c)
	}
	m.waiters.Store(int32(len(m.waiting)))
	return woken
}

// forget removes a connection that has ended.
func (u *Unsent) forget(c *Caller) {
	for _, m := range []*sendThreshold{&u.deliveries, &u.answers} {
		m.mu.Lock()
		delete(m.waiting, c)
		m.mu.Unlock()
	}
}
