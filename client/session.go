package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/client/internal/rpc"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// writeBytes is how much the writer collects before it writes.
const writeBytes = 512 << 10

var (
	errNoAnswer    = errors.New("the broker is silent: it did not respond to a PING in time")
	errLostRequest = errors.New("the connection was lost before the response came")
)

// session is one connection that a broker has accepted. It lives from connect to the first error and is never reused.
// readLoop is the only reader.
type session struct {
	client  *Client
	server  string
	address string // the address that was dialled: server itself, or one that its name resolves to
	conn    *tls.Conn
	state   tls.ConnectionState
	welcome protocol.Welcome
	source  *identity.ClientSource // a snapshot with the certificate that the client has presented
	created time.Time
	number  uint64         // a newer session of the client has a higher number
	applied *atomic.Uint64 // shared by all sessions with this cluster; set by start

	publishOnly  bool     // this is the producer's own session to the leader; set before start
	earlyMembers []string // a list of members that came before start

	ids     atomic.Uint64 // last request id
	in      *activityReader
	useful  atomic.Bool   // an acknowledgement or records have arrived, which resets the reconnect backoff
	retired atomic.Bool   // the client has moved to another session, and this one only finishes its work
	calls   atomic.Int64  // requests that responders are handling, and snapshots that are being saved
	wake    chan struct{} // cap 1: there is something to write
	done    chan struct{} // closed by fail
	wg      sync.WaitGroup

	// Owned by readLoop.
	frames    *protocol.FrameReader
	deliver   protocol.Deliver
	published protocol.Published

	// Owned by the client's maintainLoop.
	liveness liveness

	mu sync.Mutex
	// Guarded by mu.
	err     error
	control []byte // encoded frames that wait for writeLoop
	pending map[uint64]func(protocol.Message, error)
	streams map[uint64]stream

	// Guarded by producer.mu.
	pubs     map[uint64][]*pubBatch // the batches of each frame without an answer
	resolves int                    // how many TOPIC_RESOLVE requests have no answer yet

	writing sync.Mutex // held from taking frames until they are written
	// Guarded by writing.
	batchesLast bool   // the last frame that was written has batches
	alone       []byte // the last frame of writeAloneLocked
	publish     protocol.Publish
	compressor  compressor
}

// start starts readLoop and writeLoop.
func (s *session) start() {
	s.applied = s.client.appliedIn(s.welcome.Cluster)

	// Even without a list, this drops the addresses of another cluster.
	s.onMembers(&protocol.Members{Cluster: s.welcome.Cluster, Addresses: s.earlyMembers})

	s.wg.Go(s.readLoop)
	s.wg.Go(s.writeLoop)
}

// wait waits until the session has ended and both loops have stopped, and returns the reason. If ctx ends first, it
// ends the session.
func (s *session) wait(ctx context.Context) error {
	select {
	case <-s.done:
	case <-ctx.Done():
		s.fail(ErrClosed)
	}
	s.wg.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err
}

// ended reports whether the session has ended.
func (s *session) ended() bool {
	select {
	case <-s.done:
		return true
	default:
		return false
	}
}

// reason returns why the session has ended, or nil if it has not.
func (s *session) reason() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err
}

// fail ends the session, and fails every pending request. Only the first error is kept.
func (s *session) fail(err error) {
	s.mu.Lock()
	if s.err != nil {
		s.mu.Unlock()
		return
	}
	s.err = err
	pending := s.pending
	s.pending = nil
	s.streams = nil
	s.control = nil
	s.mu.Unlock()

	close(s.done)
	s.conn.Close() // unblocks both loops
	for _, done := range pending {
		done(nil, fmt.Errorf("%w: %w", errLostRequest, err))
	}
}

// send queues a request. done is called exactly once, and must not block. It is called from readLoop or fail, or from
// send itself if the session has already ended.
func (s *session) send(m protocol.Message, done func(protocol.Message, error)) {
	if err := s.enqueue(m, done); err != nil {
		done(nil, err)
	}
}

// enqueue is send, but if the session has ended it returns the error and does not call done.
func (s *session) enqueue(m protocol.Message, done func(protocol.Message, error)) error {
	id := s.ids.Add(1)
	s.mu.Lock()
	if err := s.err; err != nil {
		s.mu.Unlock()
		return fmt.Errorf("%w: %w", errLostRequest, err)
	}
	s.pending[id] = done
	s.control = protocol.AppendFrame(s.control, m, id)
	s.mu.Unlock()
	tick.Wake(s.wake)
	return nil
}

// sendOneWay sends a frame that has no answer.
func (s *session) sendOneWay(m protocol.Message) {
	s.mu.Lock()
	if s.err == nil {
		s.control = protocol.AppendFrame(s.control, m, 0)
	}
	s.mu.Unlock()
	tick.Wake(s.wake)
}

// writeLoop writes until the session ends: control frames first, then batches that are ready.
func (s *session) writeLoop() {
	var buf []byte
	for !s.ended() {
		s.writing.Lock()
		buf = s.takeControl(buf[:0])
		control := len(buf)
		buf = s.client.producer.fill(s, buf, writeBytes)
		if len(buf) > 0 {
			s.batchesLast = len(buf) > control
			s.write(buf)
		}
		s.writing.Unlock()

		if len(buf) == 0 {
			select {
			case <-s.wake:
			case <-s.done:
			}
		}
	}
}

// write writes frames, or ends the session.
func (s *session) write(frames []byte) {
	if _, err := s.conn.Write(frames); err != nil {
		s.fail(fmt.Errorf("write: %w", err))
	}
}

func (s *session) hasControl() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.control) > 0
}

func (s *session) takeControl(buf []byte) []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	buf = append(buf, s.control...)
	s.control = s.control[:0]
	return buf
}

// readLoop reads and dispatches frames until the session ends.
func (s *session) readLoop() {
	for {
		body, err := s.frames.Next()
		if err == nil {
			err = s.onFrame(body)
		}
		if err != nil {
			s.fail(fmt.Errorf("read: %w", err))
			return
		}
	}
}

// onFrame dispatches one frame. An error ends the session.
func (s *session) onFrame(body []byte) error {
	kind, _, err := protocol.Peek(body)
	if err != nil {
		return err
	}

	// The two most frequent kinds are decoded into reused messages, to save allocations. Here and below, useful notes that
	// the connection has done real work, which resets the backoff of reconnects.
	if kind == protocol.KindDeliver {
		s.useful.Store(true)
		return s.onDeliver(body)
	}
	if kind == protocol.KindPublished {
		return s.onPublished(body)
	}

	id, m, err := protocol.Decode(body)
	if err != nil {
		return err
	}

	switch m := m.(type) {
	case *protocol.Scheduled:
		// The producer treats a scheduled record as a batch, with the record's ID in the place of its offset.
		s.useful.Store(true)
		return s.client.producer.onPublished(s, id, &protocol.Published{Applied: m.Applied,
			Batches: []protocol.PublishedBatch{{Offset: int64(m.ID), TimeMs: m.DueMs, Duplicate: m.Duplicate}}})
	case *protocol.PlainPublished:
		s.useful.Store(true)
		return s.client.producer.onPlainPublished(s, id, m)
	case *protocol.Error:
		return s.onError(id, m)
	case *protocol.Event:
		s.onEvent(m)
	case *protocol.Fence:
		// This cluster has replaced another one. Remember that, in case the client later reaches the old one.
		s.client.fences.add(*m)
	case *protocol.Members:
		s.onMembers(m)
	case *protocol.Leased:
		s.useful.Store(true)
		if consumer, ok := s.stream(m.Sub).(*Consumer); ok {
			return consumer.onLeased(s, m)
		}
	case *protocol.Call:
		s.useful.Store(true)
		if r, ok := s.stream(m.Sub).(*Responder); ok {
			return r.onCall(s, m)
		}
	case *protocol.Ping:
		s.sendOneWay(&protocol.Pong{Payload: m.Payload})
	case *protocol.Pong:
		// activityReader has already noted that the broker is alive.
	default:
		return s.onAnswer(id, m)
	}

	return nil
}

// onError handles an ERROR in answer to a batch or to another request; with id 0 it is about the connection itself.
func (s *session) onError(id uint64, m *protocol.Error) error {
	if id == 0 {
		return translate("connection", s.server, s.welcome.Identity, m)
	}
	if s.client.producer.onRejected(s, id, m) {
		return nil
	}
	return s.onAnswer(id, m)
}

// onAnswer passes an answer to the callback of its request.
func (s *session) onAnswer(id uint64, m protocol.Message) error {
	s.mu.Lock()
	done, ok := s.pending[id]
	delete(s.pending, id)
	s.mu.Unlock()
	if !ok {
		return fmt.Errorf("%w: kind %v, request %d", rpc.ErrUnexpectedResponse, m.Kind(), id)
	}
	s.sawApplied(appliedOf(m))
	done(m, nil)
	return nil
}

func (s *session) onPublished(body []byte) error {
	m := &s.published
	id, err := protocol.DecodePublished(body, m)
	if err != nil {
		return err
	}
	if len(m.Errors) < len(m.Batches) {
		s.useful.Store(true)
	}
	return s.client.producer.onPublished(s, id, m)
}

// onDeliver hands records to their subscription. One that has just ended may still
// get some; they are dropped.
func (s *session) onDeliver(body []byte) error {
	m := &s.deliver
	_, err := protocol.DecodeDeliver(body, m)
	if err != nil {
		return err
	}
	if sub, ok := s.stream(m.Sub).(*Subscription); ok {
		err = sub.onDeliver(s, m)
	}

	for i := range m.Parts {
		m.Parts[i].Batches = nil // would keep the frame alive
	}
	return err
}

// onEvent dispatches an EVENT. With Sub 0 it is about the connection, and otherwise about that stream.
func (s *session) onEvent(m *protocol.Event) {
	// The client may have several sessions, but the program should get each event once: from the main session. Throttling
	// counts on any session, because it suspends the timeouts of the records.
	switch {
	case m.Type == protocol.EventThrottled:
		s.client.producer.onThrottled()
		return
	case m.Sub == 0 && s.retired.Load():
		return
	case m.Sub == 0 && !s.publishOnly:
		s.client.onEvent(m)
		return
	case m.Sub == 0:
		if m.Type == protocol.EventLeader {
			s.client.noteLeader(m.Text)
		}
		return
	}

	closed := m.Type == protocol.EventSubClosed
	reason := &protocol.Error{Code: m.Code, Text: m.Text, Retry: m.Retry}
	switch st := s.stream(m.Sub).(type) {
	case *Subscription:
		st.onEvent(s, m)
	case *Consumer:
		if closed {
			go st.onRefused(s, reason)
		} else if m.Type == protocol.EventRecall {
			st.onRecall(s)
		} else if m.Type == protocol.EventExtended {
			st.onExtended(s)
		}
	case *Responder:
		// A responder is moving away from a retired session, and must not end with its old registration.
		if closed && !s.retired.Load() {
			st.end(translate("respond", st.pattern, s.welcome.Identity, reason))
		}
	}
}
