package client

import (
	"io"
	"sync/atomic"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
)

// A broker whose machine vanished, or which hangs, closes no connection. So a silent connection is probed with PING,
// which a broker answers at once, whatever its disk and its cluster do. A publish may wait for an election; an answer
// to PING does not.

const (
	answerProbeAfter  = time.Second     // silence before a probe, with an unanswered request or a held record
	deliverProbeAfter = 5 * time.Second // the same with a subscription, a group member or a responder
	// How long to wait for the answer. It counts ticks so that time while the client itself was suspended does not
	// count.
	pongTicks = 4
	// The same while a member holds records: it must be at another node within protocol.RejoinTime.
	holdingPongTicks = 2
)

// activityReader reads from a connection, and notes when any bytes arrive, even part of a large frame.
type activityReader struct {
	io.Reader
	heard atomic.Bool // since the last tick
}

func (r *activityReader) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	if n > 0 {
		r.heard.Store(true)
	}
	return n, err
}

// liveness tracks how long a session has received nothing.
type liveness struct {
	heard  time.Time // when it last received something
	pinged int       // ticks since an unanswered PING, from 1; 0 = there is none
	taken  uint64    // bytes that the peer had received by then
}

// checkLiveness probes a silent connection and closes a dead one, so a blocked Write needs no deadline. A slow broker
// that still receives the bytes before the PING counts as alive.
func (s *session) checkLiveness(now time.Time, keepAlive time.Duration) {
	q := &s.liveness
	switch {
	case s.in.heard.Swap(false):
		q.heard, q.pinged = now, 0
	case q.pinged > pongTicks, q.pinged > holdingPongTicks && s.client.holdsRecords():
		s.fail(errNoAnswer)
	case q.pinged > 0 && s.isSending():
		q.pinged = 1
	case q.pinged > 0:
		q.pinged++
	case now.Sub(q.heard) >= min(keepAlive, s.probeAfter()):
		s.isSending()
		q.pinged = 1
		s.sendOneWay(&protocol.Ping{Payload: uint64(now.UnixNano())})
	}
}

// probeAfter is how long the broker may be silent before it is probed.
func (s *session) probeAfter() time.Duration {
	waits := s.client.producer.waitsFor(s) || s.client.holdsRecords()
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case waits || len(s.pending) > 0:
		return answerProbeAfter
	case len(s.streams) > 0:
		return deliverProbeAfter
	}
	return s.client.opts.KeepAlive
}

// isSending reports whether the peer has received bytes since the last call and more are queued.
func (s *session) isSending() bool {
	taken, more := sendQueue(s.conn.NetConn())
	progress := more && taken > s.liveness.taken
	s.liveness.taken = taken
	return progress
}
