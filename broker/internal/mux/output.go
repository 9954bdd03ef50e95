package mux

import (
	"context"
	"sync"

	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// queuedBytesMax is how much may wait in one stream before all deliveries of its session stop. A stream with less
// credit than this only stops itself.
const queuedBytesMax = 512 << 10

// output implements session.Output. It passes answers to their requests, and records and events to their streams.
type output struct {
	ctx context.Context // The session's context. Nothing is passed on after its end.

	mu sync.Mutex
	// Guarded by mu.
	pending map[uint64]*Pending
	streams map[uint64]*Stream
	queued  int           // bytes in the queues of all streams
	drained chan struct{} // closed when there is room again; nil while no stream is full
}

func (o *output) expect(id uint64, p *Pending) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.pending[id] = p
}

// Push implements session.Output. It drops a message that belongs to no open request or stream.
func (o *output) Push(m protocol.Message, id uint64) {
	if o.ctx.Err() != nil {
		return
	}

	frame := encode(m) // The sender may reuse m afterwards.
	o.mu.Lock()
	defer o.mu.Unlock()

	if p := o.pending[id]; p != nil {
		delete(o.pending, id)
		p.frame = frame
		close(p.answered)
	} else if st := o.streams[streamOf(m)]; st != nil {
		st.queue = append(st.queue, frame)
		st.queued += len(frame)
		o.queued += len(frame)
		if o.drained == nil && st.fullLocked() {
			o.drained = make(chan struct{})
		}
		st.unsent.Add(len(frame))
		tick.Wake(st.wake)
	}
}

// shareOf implements session.Transport.ShareOf.
func (o *output) shareOf(id uint64) *session.Share {
	o.mu.Lock()
	defer o.mu.Unlock()
	if st := o.streams[id]; st != nil {
		return st.unsent
	}
	return nil
}

// streamOf returns the stream that a message belongs to, or 0.
func streamOf(m protocol.Message) uint64 {
	switch m := m.(type) {
	case *protocol.Deliver:
		return m.Sub
	case *protocol.Leased:
		return m.Sub
	case *protocol.Event:
		return m.Sub
	}
	return 0
}

// Deliver implements session.Output.
func (o *output) Deliver(m *protocol.Deliver) { o.Push(m, 0) }

// HasRoom implements session.Output.
func (o *output) HasRoom() bool { return o.full() == nil }

// Below implements session.Output.
func (o *output) Below(bytes int) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.queued < bytes
}

// WaitRoom implements session.Output.
func (o *output) WaitRoom(ctx context.Context) error {
	for drained := o.full(); drained != nil; drained = o.full() {
		select {
		case <-drained:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// full returns nil if there is room, or else a channel that is closed when there is.
func (o *output) full() <-chan struct{} {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.drained
}

// pop removes the first frame of a stream, if there is one. wake says that the session's streams waited for the room.
func (o *output) pop(st *Stream) (frame []byte, wake bool) {
	o.mu.Lock()
	defer o.mu.Unlock()

	if len(st.queue) == 0 {
		return nil, false
	}

	frame = st.queue[0]
	st.queue[0] = nil
	st.queue = st.queue[1:]
	st.queued -= len(frame)
	o.queued -= len(frame)

	wake = o.drained != nil && !o.anyFullLocked()
	if wake {
		close(o.drained)
		o.drained = nil
	}
	return frame, wake
}

func (o *output) anyFullLocked() bool {
	for _, st := range o.streams {
		if st.fullLocked() {
			return true
		}
	}
	return false
}

// fullLocked reports whether the stream has too many queued bytes. It does not count the newest frame, because one
// large batch may exceed any credit.
func (st *Stream) fullLocked() bool {
	return len(st.queue) > 0 && st.queued-len(st.queue[len(st.queue)-1]) >= queuedBytesMax
}
