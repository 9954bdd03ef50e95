package session

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/authz"
	"github.com/waxwing-mq/waxwing/internal/tick"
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

// stream is the life cycle that subscriptions and consumers share. open derives a context from the connection's, and
// every path after it must end in release, or the context would leak until the connection ends.
type stream struct {
	caller *Caller
	share  *Share // counts what the client has not read
	id     uint64
	self   Stream
	ctx    context.Context
	cancel context.CancelFunc
	wake   chan struct{} // holds at most one signal
	done   chan struct{} // closed when the work of start has ended
}

// open registers self, which embeds s. Unless it fails, start or release must follow.
func (s *stream) open(c *Caller, id uint64, self Stream) *apierror.Error {
	*s = stream{caller: c, id: id, self: self, wake: make(chan struct{}, 1), done: make(chan struct{})}
	s.share = c.Unsent
	if c.shareOf != nil {
		s.share = cmp.Or(c.shareOf(id), c.Unsent)
	}

	s.ctx, s.cancel = context.WithCancel(c.ctx)
	fail := c.AddStream(id, self)
	if fail != nil {
		s.cancel()
	}
	return fail
}

// release frees the context and the number. It may be called again.
func (s *stream) release() {
	s.cancel()
	s.caller.RemoveStream(s.id, s.self)
}

// start runs the work of the stream in the background, and then releases the stream.
func (s *stream) start(work func()) {
	s.caller.work.Go(func() {
		defer close(s.done)
		defer s.release()

		// While the stream runs, the leader tells this node of commits at once, so records are delivered without delay.
		defer s.caller.Node.Replica.WatchCommits()()
		work()
	})
}

// repeat calls step now and after each signal, until it fails or the stream ends.
func (s *stream) repeat(step func() *apierror.Error) *apierror.Error {
	for {
		if fail := step(); fail != nil {
			return fail
		}
		select {
		case <-s.wake:
		case <-s.ctx.Done():
			return nil
		}
	}
}

// mayDeliver reports whether records may be sent now. If not, a signal follows when they may.
func (s *stream) mayDeliver() bool {
	return s.ctx.Err() == nil && s.caller.Node.Authority.Valid() && s.share.HasRoom()
}

// report tells the client why the broker has ended the stream.
func (s *stream) report(fail *apierror.Error) {
	s.caller.Node.Metrics.Failed(fail)
	s.caller.Output.Push(&protocol.Event{Type: protocol.EventSubClosed, Sub: s.id, Code: fail.Code(), Text: fail.Text(),
		Retry: fail.Code().Retryable()}, 0)
}

// Signal implements Stream.
func (s *stream) Signal() { tick.Wake(s.wake) }

// Unsubscribe implements Stream.
func (s *stream) Unsubscribe(*protocol.Unsubscribe) {
	s.cancel()
	<-s.done
}

// AddStream registers a stream under its number.
func (c *Caller) AddStream(id uint64, st Stream) *apierror.Error {
	c.mu.Lock()
	defer c.mu.Unlock()

	switch {
	case c.ctx.Err() != nil:
		return apierror.ErrShutdown
	case c.streams[id] != nil:
		return apierror.Invalid("subscription %d is already open; choose another number", id)
	case len(c.streams) >= c.Node.Limits.Subscriptions:
		return c.Node.Limits.reached("subscriptions", "close one first, or use another connection")
	case !c.Account.streams.TryAcquire(streamBytes):
		return noMemory(c, "subscriptions")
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
		c.Account.streams.Release(streamBytes)
	}
}

// removeStreams frees the streams that are left when the connection has ended.
func (c *Caller) removeStreams() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.Account.streams.Release(len(c.streams) * streamBytes)
	clear(c.streams)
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

func (c *Caller) wakeConcernedStreams(change *authz.Change) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, st := range c.streams {
		spared := false
		switch st := st.(type) {
		case *subscription:
			spared = !st.incomplete.Load() && change.SkipTopics(&st.generation, len(st.patterns), st.matches)
		case *consumer:
			spared = change.SparesGroup(st.group)
		}

		if !spared {
			st.Signal()
		}
	}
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
func (c *Caller) CloseStream(m *protocol.Unsubscribe) (protocol.Message, *apierror.Error) {
	if st := c.Stream(m.Sub); st != nil {
		st.Unsubscribe(m)
	}
	return &protocol.OK{}, nil
}
