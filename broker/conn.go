package broker

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/coalesce"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Timeouts of a connection.
const (
	writeTimeout = 30 * time.Second // a client that reads nothing for this long is disconnected
	writePiece   = 64 << 10         // bytes that the client must read in that time

	// finishTimeout limits each step at the end of a connection: the current write, the last frame, and the wait for the
	// client to close.
	finishTimeout = 300 * time.Millisecond
)

// conn is one connection of a client that speaks the Waxwing protocol.
type conn struct {
	server  *Server
	tls     *tls.Conn
	peer    identity.Peer
	caller  *session.Caller
	session *Session
	ctx     context.Context
	cancel  context.CancelCauseFunc
	out     outbox

	// endBy is the deadline for the current write when the connection ends. It needs no lock, because it is written before
	// ctx is cancelled, and read only afterwards.
	endBy time.Time
	work  sync.WaitGroup

	requests, received uint64 // Owned by readLoop. Frames and their bytes.
	sent               uint64 // Owned by writeLoop. Bytes.

	// Owned by readLoop.
	progress   progressReader
	frames     *protocol.FrameReader
	frameBegan time.Time // when the first byte of the incomplete frame arrived
	keepAlive  keepAlive // runs while a frame blocks the reader

	wantsMembers bool // Guarded by Server.members.mu.

	ending sync.Mutex
	ended  bool // Guarded by ending. finish was called.
}

// newConn builds a connection; serve runs it.
func (s *Server) newConn(t *tls.Conn, peer identity.Peer) *conn {
	c := &conn{server: s, tls: t, peer: peer, out: newOutbox()}
	c.progress.conn = c
	c.frames = protocol.NewFrameReader(&c.progress, protocol.HelloBytesMax)
	c.ctx, c.cancel = context.WithCancelCause(context.Background())
	return c
}

// addConn opens the session of a connection and registers it, or returns why it is refused.
func (s *Server) addConn(c *conn) (fail *apierror.Error) {
	t := session.Transport{RemoteAddr: c.tls.RemoteAddr().String(), Output: &c.out, End: c.finish}
	c.session, fail = s.Connect(c.ctx, c.peer, t)
	if fail != nil {
		return fail
	}

	c.caller = c.session.caller
	c.out.countIn(c.caller.Unsent)

	s.mu.Lock()
	defer s.mu.Unlock()

	if s.closing { // Shutdown has listed the connections already, and would miss this one.
		c.caller.Lifetime.Disconnect()
		return apierror.ErrShutdown
	}

	s.conns[c] = struct{}{}
	return nil
}

// removeConn removes a connection that has ended.
func (s *Server) removeConn(c *conn) {
	c.caller.Lifetime.Disconnect()
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.conns, c)
}

// Time limits for the rest of a frame. They stop clients that send byte by byte, but allow slow networks.
const (
	frameTimeout       = 5 * time.Second
	frameBytesPerSlice = 64 << 10 // A frame gets one more second for each slice of this size.
)

// onPartialFrame sets the read deadline for an incomplete frame of the given size, counted from its first byte. A size
// of 0 clears the deadline, because a connection may be idle between frames.
func (c *conn) onPartialFrame(bytes int) {
	var until time.Time
	switch {
	case bytes == 0:
		c.frameBegan = time.Time{}
	case c.frameBegan.IsZero():
		c.frameBegan = time.Now()
	}

	if bytes > 0 {
		until = c.frameBegan.Add(frameTimeout + time.Duration(bytes/frameBytesPerSlice)*time.Second)
	}

	c.tls.SetReadDeadline(until)
	c.keepEndDeadlines()
}

// onLargeFrame reserves a large frame in the identity's budget before memory is allocated for it. A size of 0 ends the
// reservation. The time spent waiting does not count against the client's deadline.
func (c *conn) onLargeFrame(bytes int) error {
	if bytes == 0 {
		c.caller.Input.Release()
		return nil
	}

	c.keepAlive.begin(c)
	defer c.keepAlive.end()

	waited, err := c.caller.Input.Reserve(bytes)
	if waited > 0 {
		c.frameBegan = c.frameBegan.Add(waited)
		c.onPartialFrame(bytes)
	}
	return err
}

// noDeadline clears the deadlines of connection setup.
func (c *conn) noDeadline() {
	c.tls.SetDeadline(time.Time{})
	c.keepEndDeadlines()
}

// keepEndDeadlines must follow each deadline change, to restore deadlines that finish has set meanwhile. finish cancels
// ctx before it sets them.
func (c *conn) keepEndDeadlines() {
	if c.ctx.Err() != nil {
		c.endDeadlines()
	}
}

// endDeadlines stops the reader at once, and gives a write that is under way until endBy.
func (c *conn) endDeadlines() {
	c.tls.SetWriteDeadline(c.endBy)
	c.tls.SetReadDeadline(time.Now()) // no frame is dispatched any more
}

// serve runs the connection until it ends.
func (c *conn) serve(ctx context.Context) {
	stop := context.AfterFunc(ctx, func() { c.finish(apierror.ErrShutdown) })
	defer stop()

	c.caller.Lifetime.Begin()
	c.work.Go(c.writeLoop)
	err := c.readLoop()
	c.frames.Release()

	c.finish(apierror.As(err))
	c.session.Finish(func() session.Traffic {
		c.work.Wait()
		return session.Traffic{Requests: c.requests, ReceivedBytes: c.received, SentBytes: c.sent}
	})

	c.out.end()

	// Closing a socket with unread bytes resets it, and the client might never see the last frame.
	c.tls.SetReadDeadline(time.Now().Add(finishTimeout))
	identity.Drain(c.tls)
}

// readLoop reads frames and dispatches them until the connection ends.
func (c *conn) readLoop() error {
	c.frames.OnPartial(c.onPartialFrame)
	c.frames.OnLarge(c.onLargeFrame)
	defer c.keepAlive.end()

	for {
		body, err := c.frames.Next()
		if err != nil {
			return frameError(err)
		}

		// Each of the next steps can block, which slows the client down through TCP. It gets PINGs meanwhile.
		c.keepAlive.begin(c)
		if err := c.out.awaitRoom(c.ctx); err != nil {
			return err
		}
		if err := c.caller.Input.AwaitRoom(); err != nil { // This also fails once the session has ended.
			return err
		}

		c.requests++
		c.received += uint64(len(body))
		if err := c.dispatch(body); err != nil {
			return err
		}

		c.keepAlive.end()
		if c.frames.Buffered() == 0 { // An idle connection keeps no read buffer.
			c.frames.Release()
		}
	}
}

// frameError distinguishes invalid frames from a closed connection.
func frameError(err error) error {
	var large *protocol.FrameTooLargeError
	switch {
	case errors.As(err, &large):
		return apierror.New(protocol.CodeTooLarge, err.Error()).WithLimit("frame_bytes")
	case errors.Is(err, protocol.ErrMalformed):
		return malformed(err)
	case errors.Is(err, os.ErrDeadlineExceeded):
		return apierror.New(protocol.CodeTimeout,
			fmt.Sprintf("a frame was not complete within %v after its first byte; send whole frames",
				frameTimeout))
	}

	return err
}

// writeLoop is the only writer: it sends what the outbox holds, and closes when the connection is finished.
func (c *conn) writeLoop() {
	for {
		select {
		case <-c.out.wake:
		case <-c.ctx.Done():
			buf, _ := c.out.take()
			c.writeLast(buf)
			return
		}

		buf, streamsWait := c.out.take()
		if err := c.write(buf); err != nil {
			c.finish(nil)
			return
		}

		c.out.giveBack(buf)
		if c.out.finished() { // The outbox has ended, and its last frame is written.
			c.finish(nil)
		}
		if streamsWait { // Streams have stopped because the outbox was full.
			c.caller.WakeStreams()
		}
	}
}

// write sends one burst. Each piece has its own deadline, so a slow client stays connected and a stopped one does not.
func (c *conn) write(buf []byte) error {
	for len(buf) > 0 {
		piece := buf[:min(len(buf), writePiece)]
		c.tls.SetWriteDeadline(time.Now().Add(writeTimeout))
		c.keepEndDeadlines()
		if _, err := coalesce.Write(c.tls, piece); err != nil {
			c.reportWriteTimeout(err)
			return err
		}
		buf = buf[len(piece):]
		c.sent += uint64(len(piece))
	}

	// TLS may write on its own, to answer a client's key update. An expired deadline would fail that write and all
	// later ones.
	c.noWriteDeadline()
	return nil
}

// writeLast sends the last burst and closes our direction.
func (c *conn) writeLast(buf []byte) {
	c.tls.SetWriteDeadline(time.Now().Add(finishTimeout))
	if _, err := c.tls.Write(buf); err == nil {
		c.tls.CloseWrite()
	}
}

func (c *conn) noWriteDeadline() {
	c.tls.SetWriteDeadline(time.Time{})
	c.keepEndDeadlines()
}

// reportWriteTimeout logs and counts a client that was disconnected because it does not read.
func (c *conn) reportWriteTimeout(err error) {
	var timeout net.Error
	if !errors.As(err, &timeout) || !timeout.Timeout() || c.ctx.Err() != nil {
		return
	}
	c.server.node.Metrics.Limits.WithLabelValues("write_timeout").Inc()
	c.server.node.Logger.Warn("client disconnected: it does not read what the broker sends; check whether that "+
		"client hangs", "identity", c.peer.Principal, "remote", c.tls.RemoteAddr().String(), "for", writeTimeout)
}

// finish ends the connection and its requests, and sends the client the error, if any. Only the first call counts. When
// finish returns, ctx has ended.
func (c *conn) finish(fail *apierror.Error) {
	c.ending.Lock()
	defer c.ending.Unlock()

	if c.ended {
		return
	}

	c.ended = true
	if fail == nil { // The client has left, or nothing more can be written.
		c.closeSocket()
		c.endBy = time.Now()
		c.cancel(nil)
		return
	}

	event := &protocol.Event{Type: protocol.EventClosing, Code: fail.Code(), Text: fail.Text(),
		Retry: fail.Code().Retryable()}

	// At a shutdown the client still gets its queued answers. Otherwise they are dropped, because the client may have lost
	// the right to them.
	if fail.Code() == protocol.CodeShutdown {
		c.out.appendAndEnd(event)
	} else {
		c.out.replaceAndEnd(event)
	}

	// The order matters; see keepEndDeadlines.
	c.endBy = time.Now().Add(finishTimeout)
	c.cancel(fail)
	c.endDeadlines()
}

// closeSocket closes the socket without sending anything.
func (c *conn) closeSocket() { c.tls.NetConn().Close() }
