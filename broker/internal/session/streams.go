package session

import (
	"maps"
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/request"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Stream is what a client has opened under a number of its own: a subscription, a membership of a consumer group, or a
// responder. They share their numbers and their limit.
type Stream interface {
	// Signal lets the stream check its rights and look for records again. It does not block.
	Signal()
	// Unsubscribe ends the stream at the client's request, and returns once it has ended.
	Unsubscribe(m *protocol.Unsubscribe)
}

// AddStream registers a stream under its number.
func (c *Caller) AddStream(id uint64, st Stream) *request.Error {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.ctx.Err() != nil:
		return request.ErrShutdown
	case c.streams[id] != nil:
		return request.Invalid("subscription %d is already open; choose another number", id)
	case len(c.streams) >= c.Node.Limits.Subscriptions:
		return request.LimitReached("subscriptions", c.Node.Limits.Subscriptions)
	}
	if c.streams == nil {
		c.streams = map[uint64]Stream{}
	}
	c.streams[id] = st
	return nil
}

// RemoveStream frees the number of a stream.
func (c *Caller) RemoveStream(id uint64, st Stream) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.streams[id] == st {
		delete(c.streams, id)
	}
}

// Stream returns the stream with a number, or nil.
func (c *Caller) Stream(id uint64) Stream {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.streams[id]
}

// Streams lists all streams.
func (c *Caller) Streams() []Stream {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Values(c.streams))
}

// WakeStreams signals every stream.
func (c *Caller) WakeStreams() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, st := range c.streams {
		st.Signal()
	}
}

// CloseStream ends a stream at the caller's request. Ending one that has ended already succeeds.
func (c *Caller) CloseStream(m *protocol.Unsubscribe) (protocol.Message, *request.Error) {
	if st := c.Stream(m.Sub); st != nil {
		st.Unsubscribe(m)
	}
	return &protocol.OK{}, nil
}
