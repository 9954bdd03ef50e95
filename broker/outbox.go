package broker

import (
	"context"
	"sync"

	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Sizes of an outbox.
const (
	outboxDeliver = 512 << 10 // With this many queued bytes, subscriptions wait.
	outboxAnswers = 1 << 20   // With this many queued bytes, no more requests are read.
	outboxKeep    = 4 << 10   // The largest buffer that an idle connection keeps.
	outboxStep    = 16 << 10  // Bytes are charged to the identity in steps of at least this size.
)

// outbox holds the frames that wait to be sent on a connection. Any goroutine may append. writeLoop takes everything
// at once, so a burst of answers is one write.
type outbox struct {
	wake  chan struct{} // wakes writeLoop
	taken chan struct{} // wakes the reader that waits for space

	mu      sync.Mutex
	buf     []byte         // Guarded by mu.
	spare   []byte         // Guarded by mu. Buffer that writeLoop gave back.
	waiting bool           // Guarded by mu. A subscription waits for room.
	stopped bool           // Guarded by mu. The reader waits for room.
	drained chan struct{}  // Guarded by mu. Closed by take. It is nil if nobody waits in WaitRoom.
	ended   bool           // Guarded by mu. No more frames are accepted.
	shared  *session.Share // Guarded by mu, and set once. The connection's count, or nil before countIn.
	counted int            // Guarded by mu. Bytes of buf counted in shared.
	writing int            // Guarded by mu. The same for the buffer that is being written.
}

func newOutbox() outbox {
	return outbox{wake: make(chan struct{}, 1), taken: make(chan struct{}, 1)}
}

// Push appends a frame and wakes the writer. A message that the client could not accept, for example because it is too
// large, is replaced by an error. If that message was not an answer (id 0), its loss would leave a gap in a stream, so
// the connection ends too.
func (o *outbox) Push(m protocol.Message, id uint64) {
	o.mu.Lock()
	if !o.ended {
		var err error
		o.buf, err = protocol.AppendCheckedFrame(o.bufferLocked(), m, id, protocol.BrokerFrameBytesMax)
		if err != nil {
			o.buf = protocol.AppendFrame(o.buf, protocol.UnsentAnswer(err), id)
			o.ended = id == 0
		}
		o.countLocked()
	}
	o.mu.Unlock()
	tick.Wake(o.wake)
}

// finished reports whether the last frame of the connection has been taken.
func (o *outbox) finished() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.ended && len(o.buf) == 0
}

// countIn makes waiting bytes count against the limit of an identity.
func (o *outbox) countIn(shared *session.Share) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.shared = shared
}

// countLocked adds new bytes to the identity's count.
func (o *outbox) countLocked() {
	if n := len(o.buf) - o.counted; o.shared != nil && n >= outboxStep {
		o.shared.Add(n)
		o.counted += n
	}
}

// bufferLocked returns the buffer to append to. It reuses the spare one if there is none.
func (o *outbox) bufferLocked() []byte {
	if o.buf == nil && o.spare != nil {
		o.buf, o.spare = o.spare[:0], nil
	}
	return o.buf
}

// Deliver appends a DELIVER frame.
func (o *outbox) Deliver(m *protocol.Deliver) { o.Push(m, 0) }

// replaceAndEnd replaces all waiting frames by one, and accepts no more.
func (o *outbox) replaceAndEnd(m protocol.Message) {
	o.mu.Lock()
	if !o.ended {
		o.buf = protocol.AppendFrame(nil, m, 0)
		o.ended = true
	}
	o.mu.Unlock()
	tick.Wake(o.wake)
}

// appendAndEnd appends one frame, and accepts no more.
func (o *outbox) appendAndEnd(m protocol.Message) {
	o.mu.Lock()
	if !o.ended {
		o.buf = protocol.AppendFrame(o.bufferLocked(), m, 0)
		o.ended = true
	}
	o.mu.Unlock()
	tick.Wake(o.wake)
}

// end drops all waiting frames, and accepts no more.
func (o *outbox) end() {
	o.mu.Lock()
	counted := o.counted + o.writing
	o.buf = nil
	o.spare = nil
	o.ended = true
	o.counted = 0
	o.writing = 0
	o.mu.Unlock()
	o.sent(counted)
}

// sent subtracts bytes from the identity's count. That wakes other connections, so call it without mu.
func (o *outbox) sent(counted int) {
	if counted > 0 {
		o.shared.Sent(counted)
	}
}

// HasRoom reports whether a subscription may deliver. If not, the writer wakes it when there is space.
func (o *outbox) HasRoom() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.waiting = len(o.buf) >= outboxDeliver
	return !o.waiting
}

// Below reports whether fewer than most bytes wait.
func (o *outbox) Below(most int) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.buf) < most
}

// awaitRoom blocks the reader while the client does not read its answers. Only readLoop calls it.
func (o *outbox) awaitRoom(ctx context.Context) error {
	for {
		o.mu.Lock()
		o.stopped = len(o.buf) >= outboxAnswers && !o.ended
		stopped := o.stopped
		o.mu.Unlock()

		if !stopped {
			return nil
		}

		select {
		case <-o.taken:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// WaitRoom returns when there is space for a large answer.
func (o *outbox) WaitRoom(ctx context.Context) error {
	for {
		o.mu.Lock()
		if len(o.buf) < outboxDeliver {
			o.mu.Unlock()
			return nil
		}
		if o.drained == nil {
			o.drained = make(chan struct{})
		}

		drained := o.drained
		o.mu.Unlock()

		select {
		case <-drained:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// take returns all waiting frames, and whether a subscription waits for space.
func (o *outbox) take() (buf []byte, streamsWait bool) {
	o.mu.Lock()
	defer o.mu.Unlock()

	buf, o.buf = o.buf, nil

	// The bytes stay charged to the identity until they are written; see giveBack.
	o.writing += o.counted
	o.counted = 0

	streamsWait = o.waiting
	o.waiting = false
	if o.stopped {
		o.stopped = false
		tick.Wake(o.taken)
	}
	if o.drained != nil {
		close(o.drained)
		o.drained = nil
	}
	return buf, streamsWait
}

// giveBack returns a buffer for the next burst. An idle connection keeps only a small one.
func (o *outbox) giveBack(buf []byte) {
	o.mu.Lock()
	if o.spare == nil && (cap(buf) <= outboxKeep || o.buf != nil) {
		o.spare = buf[:0]
	}
	written := o.writing
	o.writing = 0
	o.mu.Unlock()
	o.sent(written)
}
