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
	// answerProbeAfter is the silence before a probe while a request is unanswered or a member holds records.
	answerProbeAfter = time.Second
	// deliverProbeAfter is the silence before a probe while a subscription, a consumer or a responder is open.
	deliverProbeAfter = 5 * time.Second

	// pongTicks is how long to wait for the answer to a probe. It is counted in ticks of maintainLoop, so that the
	// broker is not blamed for time in which the client itself was suspended.
	pongTicks = 4
	// holdingPongTicks applies while a member holds records: it must reach another node within protocol.RejoinTime.
	holdingPongTicks = 2
)

// activityReader reads from a connection, and notes when any bytes arrive, even part of a large frame.
type activityReader struct {
	io.Reader
	heard atomic.Bool // bytes have arrived since the last tick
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
	heard      time.Time // when the session last received something
	pinged     int       // ticks since an unanswered PING, counted from 1; 0 if there is none
	ackedBytes uint64    // how many bytes the peer's TCP had acknowledged at the last check
}

// checkLiveness probes a silent connection and closes a dead one, so a blocked Write needs no deadline. A slow broker
// that still receives the bytes before the PING counts as alive.
func (s *session) checkLiveness(now time.Time, keepAlive time.Duration) {
	state := &s.liveness
	switch {
	case s.in.heard.Swap(false):
		state.heard, state.pinged = now, 0
	case state.pinged > pongTicks, state.pinged > holdingPongTicks && s.client.holdsRecords():
		s.fail(errNoAnswer)
	case state.pinged > 0 && s.isSending():
		state.pinged = 1 // the PING may still be queued behind other bytes, so start counting again
	case state.pinged > 0:
		state.pinged++
	case now.Sub(state.heard) >= min(keepAlive, s.probeAfter()):
		s.isSending() // only sets the baseline for the next tick
		state.pinged = 1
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
	progress := more && taken > s.liveness.ackedBytes
	s.liveness.ackedBytes = taken
	return progress
}
