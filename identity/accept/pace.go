package accept

import (
	"context"
	"net"
	"time"
)

// Bounds of Pace. A waiting connection has no TLS state yet, so it is much smaller than a pending handshake.
const (
	waitingPerHandshake = 4
	paceTimeout         = 5 * time.Second // half of the usual dial timeout of clients
)

// Pace delays a connection while its host uses half of the port's handshakes, so that Admit need not refuse a burst
// from one host. It is for clients that open many connections at once, and give up after a few refusals. Other hosts
// do not wait. If too many connections wait already, or the wait is too long, Pace returns and leaves the decision to
// Admit.
//
// Call Pace before Admit, and done after the handshake. It is safe for concurrent use.
func (l *Limiter) Pace(ctx context.Context, remote net.Addr) (done func()) {
	select {
	case l.waiting <- struct{}{}:
		defer func() { <-l.waiting }()
	default:
		return func() {}
	}

	ctx, cancel := context.WithTimeout(ctx, paceTimeout)
	defer cancel()

	paced := l.groupOf(remote).paced
	select {
	case paced <- struct{}{}:
		return func() { <-paced }
	case <-ctx.Done():
		return func() {}
	}
}
