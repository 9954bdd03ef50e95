package session

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/waxwing-mq/waxwing/internal/tick"
)

const (
	// shareDivisor gives a connection that is alone half of what is divided. See Share.Room.
	shareDivisor = 2

	// shareBytesMin is the smallest share. A delivery of this size usually fits the socket's buffer, and so holds nothing.
	shareBytesMin = 16 << 10

	// readsMax is how many deliveries of one connection are read at once, for all its subscriptions together.
	readsMax = 2
)

// Share is one connection's part of its identity's Unsent, in any protocol. An HTTPS response with records has a share
// of its own, because a client can stop reading it and go on with others on the same connection. All sizes are bytes as
// they are held for the client, so after any decompression. Many goroutines may use a Share.
type Share struct {
	caller *Caller
	unsent *Unsent

	held    atomic.Int64
	waiting atomic.Bool // The caller is woken when held falls.
}

// NewShare returns an empty share. Close it once nothing delivers to it any more.
func (c *Caller) NewShare() *Share { return &Share{caller: c, unsent: c.Account.Unsent} }

// Close ends the share's waits for the identity's budget. Its bytes count until they are passed to Sent.
func (s *Share) Close() {
	s.unsent.deliveries.forget(s)
	s.unsent.answers.forget(s)
}

// Add counts bytes that wait to be sent. It never blocks or wakes, so a lock may be held.
func (s *Share) Add(n int) {
	s.hold(int64(n))
	s.unsent.Add(n)
}

// Sent subtracts bytes that were sent or dropped, and wakes the connections that may have room now.
func (s *Share) Sent(n int) {
	s.hold(int64(-n))
	s.unsent.Sent(n)
	if s.stopWaiting() {
		s.caller.wake()
	}
}

func (s *Share) hold(n int64) {
	after := s.held.Add(n)
	switch before := after - n; {
	case before == 0 && after > 0:
		s.unsent.holders.Add(1)
	case before > 0 && after == 0:
		s.unsent.holders.Add(-1)
	}
}

// Room returns how many more bytes the share may hold now. It is negative if the share holds too much.
//
// A share is a fraction of what the others have left, and that fraction shrinks with the number of others that hold
// something. So what is left falls only with 1/n, even if n connections never read, and idle ones cost nothing.
func (s *Share) Room() int {
	u := s.unsent
	held := s.held.Load()
	others := u.holders.Load()
	if held > 0 {
		others--
	}

	left := divided(u.capacity()) - (u.held.Load() - held)
	return int(max(left/(shareDivisor+max(others, 0)), shareBytesMin) - held)
}

// DeliveryBytes returns the size that the next delivery of a subscription or a group member should have.
func (s *Share) DeliveryBytes() int {
	return s.caller.LimitDelivery(min(max(s.Room(), shareBytesMin), DeliverBytes))
}

// HasRoom reports whether more records may be delivered. If not, the caller's streams are woken when they may.
func (s *Share) HasRoom() bool {
	return s.caller.withinReadQuota() && s.caller.Output.HasRoom() &&
		s.check(func() bool { return s.Room() > 0 }) &&
		s.hasRoomFor(0)
}

// hasRoomFor reports whether the identity has room for a delivery of this size, which cannot be split. If not, the
// caller's streams are woken when it has.
func (s *Share) hasRoomFor(bytes int) bool {
	return s.unsent.below(&s.unsent.deliveries, s, int64(bytes))
}

// hasRoomForAnswers reports whether another request may be read. If not, the caller is woken when it may. One
// connection may use half of the identity's room for answers.
func (s *Share) hasRoomForAnswers() bool {
	u := s.unsent
	return s.check(func() bool { return s.held.Load() < u.pool.mostFor(u.maxBytes) }) && u.below(&u.answers, s, 0)
}

// check returns the result of hasRoom, which must be true for an empty share. After false, Sent wakes the caller.
func (s *Share) check(hasRoom func() bool) bool {
	if hasRoom() {
		return true
	}
	if !s.waiting.Swap(true) {
		s.unsent.shareWaits.Begin()
	}

	// If the last bytes were sent before waiting was set, no call of Sent follows.
	if s.held.Load() == 0 && s.stopWaiting() {
		s.caller.wake()
	}
	return hasRoom()
}

// stopWaiting reports whether the share was waiting.
func (s *Share) stopWaiting() bool {
	waited := s.waiting.Swap(false)
	if waited {
		s.unsent.shareWaits.End()
	}
	return waited
}

// wake lets everything that waits for space on this connection check again.
func (c *Caller) wake() {
	c.WakeStreams()
	tick.Wake(c.Input.room)
}

// ReadBuffer holds the records of a delivery until they are counted in a Share. One goroutine uses it.
type ReadBuffer struct {
	Bytes []byte

	share              *Share
	reserved, admitted int64
}

var readBuffers = sync.Pool{New: func() any { return new(ReadBuffer) }}

// AcquireBuffer waits for a free read slot and returns a buffer, which the caller must release. It returns nil if ctx
// has ended or HasRoom is false.
func (s *Share) AcquireBuffer(ctx context.Context) *ReadBuffer {
	c := s.caller
	select {
	case c.reads <- struct{}{}:
	case <-ctx.Done():
		return nil
	}

	// The size of a read is not known before, and a read returns at least one whole batch.
	reserved := int64(max(s.unsent.readBytes, c.Node.Replica.View().LargestBatch()))
	if !s.HasRoom() || !s.unsent.reserve(s, reserved) {
		<-c.reads
		return nil
	}

	b := readBuffers.Get().(*ReadBuffer)
	*b = ReadBuffer{Bytes: b.Bytes[:0], share: s, reserved: reserved}
	return b
}

// Admit reports whether a record or a batch may be delivered. It cannot be split, so it may exceed the share. After
// false, the caller is woken once the identity has room for that size. Smaller deliveries may pass meanwhile.
func (b *ReadBuffer) Admit(bytes int) bool {
	u, size := b.share.unsent, int64(bytes)
	for {
		held := u.held.Load()
		if !u.fits(held, size) {
			if b.share.hasRoomFor(bytes) {
				continue
			}
			return false
		}

		// The bytes count at once, or concurrent reads could all take the same room.
		if u.held.CompareAndSwap(held, held+size) {
			b.admitted += size
			return true
		}
	}
}

// Release frees the buffer and its read slot.
func (b *ReadBuffer) Release() {
	s := b.share
	s.unsent.held.Add(-b.admitted)
	s.unsent.release(b.reserved)
	<-s.caller.reads

	if cap(b.Bytes) <= 2*DeliverBytes { // Do not keep a buffer that a large batch has grown.
		b.share = nil
		readBuffers.Put(b)
	}
}
