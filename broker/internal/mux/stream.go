package mux

import (
	"context"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Stream is a subscription or a membership of a consumer group. One goroutine uses it, and must close it.
type Stream struct {
	ID uint64 // for the field Sub of its messages

	session *Session
	unsent  *session.Share
	wake    chan struct{} // signals a new frame in queue
	opening *Pending
	current int      // bytes of the message that Next returned last
	queue   [][]byte // Guarded by output.mu.
	queued  int      // Guarded by output.mu. Bytes in queue.
}

// NewStream makes a stream with a new ID.
func (s *Session) NewStream() *Stream {
	st := &Stream{ID: s.lastID.Add(1), session: s, unsent: s.inner.Caller().NewShare(), wake: make(chan struct{}, 1)}
	s.out.mu.Lock()
	defer s.out.mu.Unlock()
	s.out.streams[st.ID] = st
	return st
}

// Open sends the SUBSCRIBE or CONSUME of the stream and returns the answer.
func (st *Stream) Open(ctx context.Context, m protocol.Message) (_ protocol.Message, err error) {
	if st.opening, err = st.session.Send(ctx, m); err != nil {
		return nil, err
	}
	return Wait[protocol.Message](ctx, st.opening)
}

// Next waits for a *protocol.Deliver, *protocol.Leased or *protocol.Event. The message counts as not read by the client
// until the next call. If the broker has ended the stream or the session, Next returns the reason. ctx only limits the
// waiting.
func (st *Stream) Next(ctx context.Context) (protocol.Message, error) {
	for st.session.ctx.Err() == nil {
		if frame := st.advance(); frame != nil {
			m, err := decode(frame)
			if e, ok := m.(*protocol.Event); ok && e.Type == protocol.EventSubClosed {
				return nil, apierror.New(e.Code, e.Text)
			}
			return m, err
		}
		select {
		case <-st.wake:
		case <-st.session.ctx.Done():
		case <-ctx.Done():
			return nil, st.session.interrupted(ctx, protocol.OutcomeNone)
		}
	}
	return nil, st.session.interrupted(ctx, protocol.OutcomeNone)
}

// advance releases the current frame and returns the next one, or nil.
func (st *Stream) advance() []byte {
	if st.current > 0 {
		st.unsent.Sent(st.current)
	}
	frame, wake := st.session.out.pop(st)
	if wake {
		st.session.inner.Caller().WakeStreams()
	}
	st.current = len(frame)
	return frame
}

// Credit lets a subscription deliver more bytes. It does not wait behind requests, which may themselves wait until this
// stream is read.
func (st *Stream) Credit(bytes int) {
	st.session.inner.Caller().Credit(0, &protocol.Credit{Sub: st.ID, Bytes: uint64(bytes)})
}

// CountUnsent is Session.CountUnsent for records of this stream that the front end holds itself.
func (st *Stream) CountUnsent(bytes int) (sent func()) {
	st.unsent.Add(bytes)
	return func() { st.unsent.Sent(bytes) }
}

// Buffered returns how many messages Next can return without waiting.
func (st *Stream) Buffered() int {
	st.session.out.mu.Lock()
	defer st.session.out.mu.Unlock()
	return len(st.queue)
}

// Close ends the stream and drops its messages. It may be called more than once.
func (st *Stream) Close() { st.CloseWith(&protocol.Unsubscribe{}) }

// CloseWith is Close for a member that lists the records which it holds. It sets m.Sub.
func (st *Stream) CloseWith(m *protocol.Unsubscribe) {
	m.Sub = st.ID
	st.session.inner.Caller().CloseStream(m)
	if st.opening != nil { // The opening request may still be running, and would leave the stream open.
		st.opening.wait(st.session.ctx)
		st.session.inner.Caller().CloseStream(m)
	}

	st.session.out.mu.Lock()
	delete(st.session.out.streams, st.ID)
	st.session.out.mu.Unlock()

	// Drop the queued frames, so that they no longer count against the identity.
	for st.advance() != nil {
	}
	st.unsent.Close()
}
