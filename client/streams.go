package client

// stream is a subscription, a consumer or a responder. It has a number and survives reconnects.
type stream interface {
	// end ends the stream with an error. Only the first error is kept.
	end(error)
}

// register gives a stream its number. It returns the session in use, or nil if there is none at the moment.
func (c *Client) register(st stream, id *uint64) (*session, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	switch {
	case c.closed:
		return nil, ErrClosed
	case c.sess == nil && c.refused != nil:
		return nil, c.refused
	}

	c.lastStream++
	*id = c.lastStream
	c.streams[*id] = st
	return c.sess, nil
}

func (c *Client) unregister(id uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.streams, id)
}

// streamsOf lists the client's streams of one type.
func streamsOf[T stream](c *Client) (list []T) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, st := range c.streams {
		if t, ok := st.(T); ok {
			list = append(list, t)
		}
	}
	return list
}

// watch lets the frames of this session reach a stream, until unwatch.
func (s *session) watch(id uint64, st stream) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.streams != nil {
		s.streams[id] = st
	}
}

func (s *session) unwatch(id uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.streams, id)
}

// stream returns a watched stream. It is nil for one that has just ended, whose frames are dropped.
func (s *session) stream(id uint64) stream {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.streams[id]
}

// closeOnce closes a channel unless it is closed. Calls for one channel must not overlap.
func closeOnce(c chan struct{}) {
	select {
	case <-c:
	default:
		close(c)
	}
}
