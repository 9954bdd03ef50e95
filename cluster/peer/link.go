package peer

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/internal/progress"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Times of a Link.
const (
	pingInterval = 2 * time.Second
	linkTimeout  = 3 * pingInterval // either end closes a link if it cannot read or write anything for this long

	progressInterval = 500 * time.Millisecond // between two reports of progress, and between two checks for it
)

const (
	bufferBytes = 64 << 10 // a send buffer of this size takes no more frames, so that a backlog is not copied

	// progressID marks a PONG as a report of progress. Earlier releases take it for an ordinary one.
	progressID = 1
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
// A link never sends a message that exceeds a limit of the other node. Such a request fails, and such an answer is
// replaced by an error. For notifications, see LinkOptions.Independent.
//
// Methods may be called from many goroutines. Only Run and Call wait for the network.
type Link struct {
	conn    *Conn
	options LinkOptions
	wake    chan struct{} // cap 1: there is something to send
	spare   sync.Pool     // of *[]byte: buffers that were sent; an idle link loses them
	heard   atomic.Bool   // bytes have arrived from the other node

	progressAt atomic.Int64 // when the last progress was made, in nanoseconds since opened
	opened     time.Time

	lastPong time.Time // Owned by readLoop.
	midFrame bool      // Owned by readLoop. A part of the next frame has arrived.

	mu      sync.Mutex
	drained *sync.Cond                // Uses mu. Signalled when writeLoop takes the buffers, or the link stops.
	buffers []*[]byte                 // Guarded by mu. Frames that wait to be sent.
	queued  int                       // Guarded by mu. Bytes of buffers.
	ended   bool                      // Guarded by mu.
	failure error                     // Guarded by mu. Why writeLoop must end the link.
	lastID  uint64                    // Guarded by mu. The id of the last request.
	pending map[uint64]pendingRequest // Guarded by mu. Requests without an answer.
}

// LinkOptions of a Link.
type LinkOptions struct {
	// FrameBytesMax is the size of the largest frame that may arrive.
	FrameBytesMax int

	// SendBytesMax is FrameBytesMax of the other node. 0 means that both are equal.
	SendBytesMax int

	// Independent says that the messages belong to different clients, so that one can fail alone. The link then skips a
	// notification that exceeds a limit, which otherwise ends the link.
	Independent bool

	// QueueBytesMax pauses reading while this many bytes wait to be sent. A node that does not read its answers then gets
	// no more requests handled. 0 means no limit. Only the accepting node may set it: if both ends paused, they would
	// deadlock.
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
	o.SendBytesMax = cmp.Or(o.SendBytesMax, o.FrameBytesMax)
	c.wire.SetWriteTimeout(linkTimeout) // reads have a deadline, because even a frozen node's kernel acknowledges pings
	l := &Link{conn: c, options: o, opened: time.Now(), wake: make(chan struct{}, 1),
		pending: map[uint64]pendingRequest{}}
	l.spare.New = func() any { return new([]byte) }
	l.drained = sync.NewCond(&l.mu)
	return l
}

// Node is the id of the node at the other end.
func (l *Link) Node() string { return l.conn.Node() }

// Close ends the link and makes Run return.
func (l *Link) Close() { l.conn.Close() }

// QueuedBytes returns how many bytes wait to be sent. Sending never blocks, so senders that can wait or drop a message
// should check this against their own limit.
func (l *Link) QueuedBytes() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.queued
}

// ReportProgress tells the dialing node that its messages are unanswered only because bytes are still being moved.
func (l *Link) ReportProgress() { l.Reply(progressID, &protocol.Pong{}) }

// ProgressAt returns when the other node last sent a message, a part of one, or a report of progress. Pings and their
// responses do not count, because a node that is stuck may still send those.
func (l *Link) ProgressAt() time.Time { return l.opened.Add(time.Duration(l.progressAt.Load())) }

func (l *Link) noteProgress() {
	l.progressAt.Store(int64(time.Since(l.opened)))
	l.conn.wire.Note()
}

// Notify sends a message that has no answer. It is dropped if the link has ended.
func (l *Link) Notify(m protocol.Message) { l.Reply(0, m) }

// Reply answers the request with this id.
func (l *Link) Reply(id uint64, m protocol.Message) {
	l.mu.Lock()
	refused := l.sendLocked(id, m)
	unsent := refused
	if refused != nil && id != 0 {
		unsent = l.sendLocked(id, protocol.UnsentAnswer(refused))
	}
	if unsent != nil && !l.options.Independent {
		l.failure = unsent
		tick.Wake(l.wake)
	}
	l.mu.Unlock()

	if refused != nil {
		l.conn.links.noteRefusedMessage(l.conn, refused)
	}
}

// Request sends a request. done is called exactly once: with the answer, which is valid until done returns, or with
// ErrLinkLost or ErrNotSent. It must not block, since the link reads nothing meanwhile. An answer may be a
// *protocol.Error, which this node makes itself if the request exceeds a limit of the other one.
func (l *Link) Request(m protocol.Message, done func(answer protocol.Message, err error)) {
	l.request(m, pendingRequest{done: done})
}

// Call sends a request and waits for the answer, which may be a *protocol.Error. After an error the other node may have
// handled the request. The progress of the link restarts a progress.WithTimeout of ctx.
func (l *Link) Call(ctx context.Context, m protocol.Message) (answer protocol.Message, err error) {
	answered := make(chan struct{})
	id := l.request(m, pendingRequest{keeps: true, done: func(a protocol.Message, lost error) {
		answer, err = a, lost
		close(answered)
	}})

	for {
		before := l.progressAt.Load()
		select {
		case <-answered:
			return answer, err
		case <-ctx.Done():
			if l.forget(id) {
				return nil, context.Cause(ctx)
			}
			<-answered // the callback is about to run, and writes the results
			return answer, err
		case <-time.After(progressInterval):
			if l.progressAt.Load() != before {
				progress.Note(ctx)
			}
		}
	}
}

// request queues a request and registers r for its answer. It returns the request's id, or 0 if the link has ended.
func (l *Link) request(m protocol.Message, r pendingRequest) (id uint64) {
	l.mu.Lock()
	if l.ended {
		l.mu.Unlock()
		r.done(nil, ErrNotSent)
		return 0
	}

	l.lastID++
	id = l.lastID
	err := l.sendLocked(id, m)
	if err == nil {
		l.pending[id] = r
	}
	l.mu.Unlock()

	if err != nil {
		l.conn.links.noteRefusedMessage(l.conn, err)
		r.done(&protocol.Error{Code: protocol.CodeTooLarge, Outcome: protocol.OutcomeRejected,
			Text: fmt.Sprintf("the request was not passed to node %s: %v; send less at once", l.Node(), err)}, nil)
	}
	return id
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

// sendLocked queues a message, unless it exceeds a limit of the other node.
func (l *Link) sendLocked(id uint64, m protocol.Message) error {
	if l.ended {
		return nil
	}
	if n := len(l.buffers); n == 0 || len(*l.buffers[n-1]) >= bufferBytes {
		l.buffers = append(l.buffers, l.spare.Get().(*[]byte))
	}

	buf := l.buffers[len(l.buffers)-1]
	extended, err := protocol.AppendCheckedFrame(*buf, m, id, l.options.SendBytesMax)
	if err != nil {
		return err
	}

	l.queued += len(extended) - len(*buf)
	*buf = extended
	tick.Wake(l.wake)
	return nil
}

// Run exchanges messages until the link fails, Close is called or ctx ends, and returns why. Then the connection is
// closed, and every request has been answered.
func (l *Link) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer context.AfterFunc(ctx, l.stop)()

	// The first failure is the cause. The other loop then fails only because the connection is closed.
	var first sync.Once
	fail := func(err error) {
		first.Do(func() {
			if ctx.Err() == nil && l.isBreak(err) {
				l.conn.links.noteBreak(l.conn, err)
			}
			cancel(err)
		})
	}

	var work sync.WaitGroup
	work.Go(func() {
		if err := l.writeLoop(ctx); err != nil {
			fail(err)
		}
	})
	if !l.conn.accepted {
		work.Go(func() { l.pingLoop(ctx) })
	}

	fail(l.readLoop(ctx))
	l.Close()
	work.Wait()
	return context.Cause(ctx)
}

// isBreak reports whether the end of a link that should stay open was an accident.
func (l *Link) isBreak(err error) bool {
	switch {
	case !slices.Contains(lastingPurposes, l.conn.key.Purpose), l.conn.closed.Load():
		return false
	case time.Until(l.conn.ends) < expirySlack:
		// Every link ends with a certificate, and short-lived certificates end often.
		return false
	case l.conn.accepted && errors.Is(err, ErrClosed):
		// The dialing node closes a link that it no longer needs.
		return false
	default:
		// A node that is still starting closes links before it has sent anything.
		return l.heard.Load() || errors.Is(err, os.ErrDeadlineExceeded)
	}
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
	l.ended = true
	l.pending = nil
	l.buffers = nil
	l.queued = 0
	l.mu.Unlock()
	for _, r := range lost {
		r.done(nil, ErrLinkLost)
	}
}

func (l *Link) pingLoop(ctx context.Context) {
	for range tick.Aligned(ctx, pingInterval) {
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
		failure := l.failure
		l.buffers, l.queued = nil, 0
		l.drained.Broadcast()
		l.mu.Unlock()

		if failure != nil {
			return failure
		}

		for _, buf := range buffers {
			if err := l.write(buf); err != nil {
				return err
			}
		}
	}
}

// write sends a buffer and keeps it for later frames.
func (l *Link) write(buf *[]byte) error {
	if _, err := l.conn.Write(*buf); err != nil {
		return fmt.Errorf("send: %w", err)
	}
	*buf = (*buf)[:0]
	l.spare.Put(buf)
	return nil
}

// linkReader reads the connection of a link. It keeps the link open for as long as bytes arrive, so that a large record
// on a slow network ends no link.
type linkReader struct{ link *Link }

func (r linkReader) Read(b []byte) (int, error) {
	l, now := r.link, time.Now()
	reportAfter := linkTimeout / 2
	if l.midFrame {
		l.noteProgress()
		reportAfter = progressInterval
	}
	if l.conn.accepted && now.Sub(l.lastPong) > reportAfter {
		// The pings of the other node wait behind its data, so it needs another sign of life.
		l.lastPong = now
		l.ReportProgress()
	}

	l.conn.SetReadDeadline(now.Add(linkTimeout))
	n, err := l.conn.Read(b)
	if n > 0 {
		l.heard.Store(true)
		l.midFrame = true
	}
	return n, err
}

func (l *Link) readLoop(ctx context.Context) error {
	defer l.end()
	l.lastPong = time.Now()
	frames := protocol.NewFrameReader(linkReader{l}, l.options.FrameBytesMax)
	for l.awaitRoom(ctx) {
		l.midFrame = false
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

		// An idle link should not keep a read buffer.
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
		l.lastPong = time.Now()
		l.Reply(id, &protocol.Pong{})
		return nil
	case *protocol.Pong:
		if id == progressID {
			l.noteProgress()
		}
		return nil
	}
	l.noteProgress()

	// Only the dialing node sends requests, so on its side every message with an id is an answer.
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
