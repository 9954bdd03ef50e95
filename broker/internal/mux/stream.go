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

	s       *Session
	unsent  *session.Unsent
	wake    chan struct{} // cap 1
	opening *Pending
	current int      // bytes of the message that Next returned last
	queue   [][]byte // Guarded by output.mu.
	queued  int      // Guarded by output.mu. Bytes in queue.
}

// NewStream makes a stream with a new ID.
func (s *Session) NewStream() *Stream {
	st := &Stream{ID: s.lastID.Add(1), s: s, unsent: s.inner.Caller().Account.Unsent, wake: make(chan struct{}, 1)}
	s.out.mu.Lock()
	defer s.out.mu.Unlock()
	s.out.streams[st.ID] = st
	return st
}

// Open sends the SUBSCRIBE or CONSUME of the stream and returns the answer.
func (st *Stream) Open(ctx context.Context, m protocol.Message) (_ protocol.Message, err error) {
	if st.opening, err = st.s.Send(ctx, m); err != nil {
		return nil, err
	}
	return Wait[protocol.Message](ctx, st.opening)
}

// Next waits for a *protocol.Deliver, *protocol.Leased or *protocol.Event. The message counts as not read by the client
// until the next call. If the broker has ended the stream or the session, Next returns the reason. ctx only limits the
// waiting.
func (st *Stream) Next(ctx context.Context) (protocol.Message, error) {
	for st.s.ctx.Err() == nil {
		if frame := st.advance(); frame != nil {
			m, err := decode(frame)
			if e, ok := m.(*protocol.Event); ok && e.Type == protocol.EventSubClosed {
				return nil, apierror.New(e.Code, e.Text)
			}
			return m, err
		}
		select {
		case <-st.wake:
		case <-st.s.ctx.Done():
		case <-ctx.Done():
			return nil, st.s.interrupted(ctx, protocol.OutcomeNone)
		}
	}
	return nil, st.s.interrupted(ctx, protocol.OutcomeNone)
}

// advance releases the current frame and returns the next one, or nil.
func (st *Stream) advance() []byte {
	if st.current > 0 {
		st.unsent.Sent(st.current)
	}
	frame, wake := st.s.out.pop(st)
	if wake {
		st.s.inner.Caller().WakeStreams()
	}
	st.current = len(frame)
	return frame
}

// Credit lets a subscription deliver more bytes. It does not wait behind requests, which may themselves wait until this
// stream is read.
func (st *Stream) Credit(bytes int) {
	st.s.inner.Caller().Credit(0, &protocol.Credit{Sub: st.ID, Bytes: uint64(bytes)})
}

// Buffered returns how many messages Next can return without waiting.
func (st *Stream) Buffered() int {
	st.s.out.mu.Lock()
	defer st.s.out.mu.Unlock()
	return len(st.queue)
}

// Close ends the stream and drops its messages. It may be called more than once.
func (st *Stream) Close() { st.CloseWith(&protocol.Unsubscribe{}) }

// CloseWith is Close for a member that lists the records which it holds. It sets m.Sub.
func (st *Stream) CloseWith(m *protocol.Unsubscribe) {
	m.Sub = st.ID
	st.s.inner.Caller().CloseStream(m)
	if st.opening != nil { // the stream may not be open yet
		st.opening.wait(st.s.ctx)
		st.s.inner.Caller().CloseStream(m)
	}
	st.s.out.mu.Lock()
	delete(st.s.out.streams, st.ID)
	st.s.out.mu.Unlock()
	for st.advance() != nil {
	}
}
