package peer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Times of a Link.
const (
	pingInterval = 2 * time.Second
	linkTimeout  = 3 * pingInterval // either end closes a link if it cannot read or write anything for this long
)

const (
	bufferBytes   = 64 << 10  // a send buffer of this size takes no more frames, so that a backlog is not copied
	writeBytesMax = 512 << 10 // what must be written within linkTimeout
)

var (
	// ErrLinkLost answers requests that were under way when their link ended. The other node may have handled them.
	ErrLinkLost = errors.New("the link to the other node was lost")

	// ErrNotSent answers requests that came after their link had ended. The other node does not have them.
	ErrNotSent = errors.New("the link to the other node has ended")

	// ErrClosed is why Run returns when the other node closed the link.
	ErrClosed = errors.New("the other node closed the link")
)

// Link exchanges messages with another node over a Conn. Each node wraps its end with NewLink and calls Run.
//
// The node that dialed sends requests (Call, Request); the node that accepted answers them (Reply). Both may send
// notifications (Notify). Messages arrive in the order in which they were sent. The dialing node pings, so both ends
// notice when the other one has vanished. Link does not reconnect; Reconnector does.
//
// Methods may be called from many goroutines. Only Run and Call wait for the network.
type Link struct {
	conn    *Conn
	options LinkOptions
	wake    chan struct{} // cap 1: there is something to send
	spare   sync.Pool     // of *[]byte: buffers that were sent; an idle link loses them

	mu      sync.Mutex
	drained *sync.Cond                // of mu. buffers were taken, or Run is to return.
	buffers []*[]byte                 // Guarded by mu. Frames that wait to be sent.
	queued  int                       // Guarded by mu. Bytes of buffers.
	ended   bool                      // Guarded by mu.
	lastID  uint64                    // Guarded by mu. Of the last request.
	pending map[uint64]pendingRequest // Guarded by mu. Requests without an answer.
}

// LinkOptions of a Link.
type LinkOptions struct {
	// FrameBytesMax is the size of the largest frame that may arrive.
	FrameBytesMax int

	// QueueBytesMax stops reading while this many bytes wait to be sent, so that a node whose answers are not read gets
	// no more requests handled. 0 = never. Only the accepting node may set it: if both ends stopped, neither would go
	// on.
	QueueBytesMax int

	// OnMessage handles requests and notifications, one after the other. id is what Reply needs; a notification has 0.
	// The message is valid until OnMessage returns. An error ends the link.
	OnMessage func(id uint64, m protocol.Message) error
}

// pendingRequest is a request without an answer.
type pendingRequest struct {
	done  func(answer protocol.Message, err error)
	keeps bool // done keeps the answer after it has returned
}

// NewLink makes a link over an open connection. Nothing is sent or read before Run.
func NewLink(c *Conn, o LinkOptions) *Link {
	l := &Link{conn: c, options: o, wake: make(chan struct{}, 1), pending: map[uint64]pendingRequest{}}
	l.spare.New = func() any { return new([]byte) }
	l.drained = sync.NewCond(&l.mu)
	return l
}

// Node is the id of the node at the other end.
func (l *Link) Node() string { return l.conn.Node() }

// Close ends the link and makes Run return.
func (l *Link) Close() { l.conn.Close() }

// QueuedBytes is how much waits to be sent. A sender that can wait or do without should stop at a limit of its own.
func (l *Link) QueuedBytes() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.queued
}

// Notify sends a message that has no answer. It is dropped if the link has ended.
func (l *Link) Notify(m protocol.Message) { l.Reply(0, m) }

// Reply answers the request with this id.
func (l *Link) Reply(id uint64, m protocol.Message) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sendLocked(id, m)
}

// Request sends a request. done is called exactly once: with the answer, which is valid until done returns, or with
// ErrLinkLost or ErrNotSent. It must not block, since the link reads nothing meanwhile. An answer may be a
// *protocol.Error.
func (l *Link) Request(m protocol.Message, done func(answer protocol.Message, err error)) {
	l.request(m, pendingRequest{done: done})
}

// Call sends a request and waits for the answer, which may be a *protocol.Error. After an error the other node may have
// handled the request.
func (l *Link) Call(ctx context.Context, m protocol.Message) (answer protocol.Message, err error) {
	answered := make(chan struct{})
	id := l.request(m, pendingRequest{keeps: true, done: func(a protocol.Message, lost error) {
		answer, err = a, lost
		close(answered)
	}})
	select {
	case <-answered:
	case <-ctx.Done():
		if l.forget(id) {
			return nil, context.Cause(ctx)
		}
		<-answered
	}
	return answer, err
}

func (l *Link) request(m protocol.Message, r pendingRequest) (id uint64) {
	l.mu.Lock()
	if l.ended {
		l.mu.Unlock()
		r.done(nil, ErrNotSent)
		return 0
	}
	defer l.mu.Unlock()
	l.lastID++
	l.pending[l.lastID] = r
	l.sendLocked(l.lastID, m)
	return l.lastID
}

// forget drops a request. It is false if the request has its answer already, or is about to get it.
func (l *Link) forget(id uint64) bool {
	_, waited := l.take(id)
	return waited
}

func (l *Link) take(id uint64) (pendingRequest, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	r, ok := l.pending[id]
	delete(l.pending, id)
	return r, ok
}

func (l *Link) sendLocked(id uint64, m protocol.Message) {
	if l.ended {
		return
	}
	if n := len(l.buffers); n == 0 || len(*l.buffers[n-1]) >= bufferBytes {
		l.buffers = append(l.buffers, l.spare.Get().(*[]byte))
	}
	buf := l.buffers[len(l.buffers)-1]
	before := len(*buf)
	*buf = protocol.AppendFrame(*buf, m, id)
	l.queued += len(*buf) - before
	tick.Wake(l.wake)
}

// Run exchanges messages until the link fails, Close is called or ctx ends, and returns why. Then the connection is
// closed, and every request has been answered.
func (l *Link) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer context.AfterFunc(ctx, l.stop)()
	var work sync.WaitGroup
	work.Go(func() {
		if err := l.writeLoop(ctx); err != nil {
			cancel(err)
		}
	})
	if !l.conn.accepted {
		work.Go(func() { l.pingLoop(ctx) })
	}
	cancel(l.readLoop(ctx))
	l.Close()
	work.Wait()
	return context.Cause(ctx)
}

// stop makes readLoop return, whatever it waits for.
func (l *Link) stop() {
	l.Close()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.drained.Broadcast()
}

// end answers all requests. Nothing is sent any more.
func (l *Link) end() {
	l.mu.Lock()
	lost := l.pending
	l.ended, l.pending, l.buffers, l.queued = true, nil, nil, 0
	l.mu.Unlock()
	for _, r := range lost {
		r.done(nil, ErrLinkLost)
	}
}

func (l *Link) pingLoop(ctx context.Context) {
	for range tick.Every(ctx, pingInterval) {
		l.Notify(&protocol.Ping{})
	}
}

// writeLoop sends everything that waits, in few writes.
func (l *Link) writeLoop(ctx context.Context) error {
	for {
		select {
		case <-l.wake:
		case <-ctx.Done():
			return nil
		}
		l.mu.Lock()
		buffers := l.buffers
		l.buffers, l.queued = nil, 0
		l.drained.Broadcast()
		l.mu.Unlock()
		for _, buf := range buffers {
			if err := l.write(buf); err != nil {
				return err
			}
		}
	}
}

// write sends a buffer and keeps it for later frames.
func (l *Link) write(buf *[]byte) error {
	for part := range slices.Chunk(*buf, writeBytesMax) {
		l.conn.SetWriteDeadline(time.Now().Add(linkTimeout))
		if _, err := l.conn.Write(part); err != nil {
			return fmt.Errorf("send: %w", err)
		}
	}
	*buf = (*buf)[:0]
	l.spare.Put(buf)
	return nil
}

func (l *Link) readLoop(ctx context.Context) error {
	defer l.end()
	frames := protocol.NewFrameReader(l.conn, l.options.FrameBytesMax)
	for l.awaitRoom(ctx) {
		l.conn.SetReadDeadline(time.Now().Add(linkTimeout))
		body, err := frames.Next()
		if errors.Is(err, io.EOF) {
			return ErrClosed
		}
		if err != nil {
			return fmt.Errorf("read: %w", err)
		}
		if err := l.onFrame(body); err != nil {
			return err
		}
		if frames.Buffered() == 0 {
			frames.Release()
		}
	}
	return nil
}

// awaitRoom waits until less than QueueBytesMax waits to be sent. It is false once ctx has ended.
func (l *Link) awaitRoom(ctx context.Context) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.options.QueueBytesMax > 0 && l.queued >= l.options.QueueBytesMax && ctx.Err() == nil {
		l.drained.Wait()
	}
	return ctx.Err() == nil
}

// onFrame handles pings, and passes answers to whoever sent the request and everything else to OnMessage.
func (l *Link) onFrame(body []byte) error {
	id, m, err := protocol.Decode(body)
	if err != nil {
		return err
	}
	switch m.(type) {
	case *protocol.Ping:
		l.Reply(id, &protocol.Pong{})
		return nil
	case *protocol.Pong:
		return nil
	}
	if id != 0 && !l.conn.accepted {
		return l.onAnswer(id, m, body)
	}
	if l.options.OnMessage == nil {
		return fmt.Errorf("the other node sent %v", m.Kind())
	}
	return l.options.OnMessage(id, m)
}

// onAnswer completes a request, unless its caller has given up.
func (l *Link) onAnswer(id uint64, m protocol.Message, body []byte) (err error) {
	r, waits := l.take(id)
	if !waits {
		return nil
	}
	if r.keeps { // m points into the read buffer
		_, m, err = protocol.Decode(bytes.Clone(body))
	}
	r.done(m, err)
	return err
}
