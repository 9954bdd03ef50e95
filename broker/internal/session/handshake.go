package session

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
)

// HandshakeTimeout is how long a client may take for its part of the TLS handshake.
const HandshakeTimeout = 5 * time.Second

// AdmitWhileStarting returns an AdmitHandshake for a port that answers before the broker exists.
func AdmitWhileStarting(source *identity.Source, l Limits,
	logger, auditLog *slog.Logger) func(net.Conn, identity.Port) *PendingConn {
	n := &Node{Identity: source, Handshakes: NewHandshakeLimiter(l), Logger: logger, LogLimiter: &LogLimiter{},
		Audit: auditLog}
	n.Metrics = NewMetrics(nil, n)
	return n.AdmitHandshake
}

// AdmitHandshake applies the limits of handshakes to a connection that was just accepted. It does not block. At a limit
// it closes the connection and returns nil. Otherwise the front end must call either Handshake or Release.
func (n *Node) AdmitHandshake(raw net.Conn, port identity.Port) *PendingConn {
	c := n.Handshakes.admit(raw)
	if c == nil {
		n.refuseByLimit(raw, port, "handshakes_at_once")
		return nil
	}
	if !n.Handshakes.rate.Allow() {
		c.Release()
		n.refuseByLimit(raw, port, "handshakes_per_second")
		return nil
	}
	c.node, c.port = n, port
	return c
}

// Handshake does the TLS handshake. It returns nil if that fails, or if the client only came for a certificate. The
// front end closes the connection in any case, and replaces the deadline of the handshake by its own.
func (c *PendingConn) Handshake(ctx context.Context) *tls.Conn {
	n := c.node
	t := tls.Server(c, c.limitConfig(n.Identity.ServerConfig(c.port)))
	err := t.HandshakeContext(ctx)
	if err == nil && identity.IsCertificateRequest(t.ConnectionState().NegotiatedProtocol) {
		n.Issuer.Serve(ctx, t, c.Release)
		return nil
	}
	if evicted := c.Release(); evicted {
		n.refuseByLimit(c, c.port, "handshakes_at_once")
		return nil
	}
	if err != nil {
		if !c.Probe(err) {
			n.refusedInTLS(c.RemoteAddr().String(), c.port, err)
		}
		return nil
	}
	c.Open()
	if c.port == identity.WebPort { // reading the metric must not change it
		return t
	}
	kind := "full"
	if t.ConnectionState().DidResume {
		kind = "resumed"
	}
	n.Metrics.Handshakes.WithLabelValues(kind).Inc()
	return t
}
