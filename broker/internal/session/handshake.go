package session

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"

	"github.com/waxwing-mq/waxwing/broker/internal/issuer"
	"github.com/waxwing-mq/waxwing/broker/internal/loglimit"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/accept"
)

// Handshakes are the limiters of the ports that clients use.
type Handshakes map[identity.Port]*accept.Limiter

// NewHandshakes gives each port the capacity that the limits name.
func NewHandshakes(l Limits) Handshakes {
	return Handshakes{identity.ClientPort: l.NewLimiter(), identity.WebPort: l.NewLimiter(),
		identity.KafkaPort: l.NewLimiter()}
}

// NewLimiter makes the limiter of one port. Zero limits mean the defaults.
func (l *Limits) NewLimiter() *accept.Limiter {
	return accept.NewLimiter(cmp.Or(l.HandshakesAtOnce, accept.AtOnceDefault),
		cmp.Or(l.HandshakesPerSecond, accept.PerSecondDefault))
}

// Admission is the type of Node.AdmitHandshake.
type Admission func(net.Conn, identity.Port) *PendingConn

// AdmitWhileStarting returns an AdmitHandshake for a port that answers before the broker exists.
func AdmitWhileStarting(source *identity.Source, l Limits, logger, auditLog *slog.Logger) Admission {
	n := &Node{Identity: source, Handshakes: NewHandshakes(l), Logger: logger, LogLimiter: &loglimit.Limiter{},
		Audit: auditLog}
	n.Metrics = NewMetrics(nil, n)
	return n.AdmitHandshake
}

// PendingConn is a connection during its handshake. The session goes on using it afterwards.
type PendingConn struct {
	*accept.Conn
	node *Node
	port identity.Port
}

// AdmitHandshake applies the limits of handshakes to a connection that was just accepted. It does not block. At a limit
// it closes the connection and returns nil. Otherwise the front end must call either Handshake or Release.
func (n *Node) AdmitHandshake(raw net.Conn, port identity.Port) *PendingConn {
	c := n.Handshakes[port].Admit(raw)
	if c == nil {
		n.refuseByLimit(raw, port, string(accept.ErrAtOnce))
		return nil
	}
	return &PendingConn{c, n, port}
}

// Handshake does the TLS handshake. It returns nil if that fails, or if the client only came for a certificate. The
// front end closes the connection in any case, and replaces the deadline of the handshake by its own.
func (c *PendingConn) Handshake(ctx context.Context) *tls.Conn {
	n := c.node
	t, err := c.Conn.Handshake(ctx, n.Identity.ServerConfig(c.port))

	// A client that enrolls or renews gets no session. Serving it frees its slot in the limiter.
	if err == nil && identity.IsCertificateRequest(t.ConnectionState().NegotiatedProtocol) {
		if n.Issuer != nil {
			n.Issuer.Serve(ctx, t, c.Conn)
		} else {
			issuer.Referrer{Identity: n.Identity, Replica: n.Replica, Authority: n.Authority}.Serve(t, c.Release)
		}
		return nil
	}

	// If the limiter has evicted the connection to make room for another one, that is the real cause of any error.
	if evicted := c.Release(); evicted {
		err = accept.ErrAtOnce
	}
	if limit, ok := errors.AsType[accept.LimitError](err); ok {
		n.refuseByLimit(c, c.port, string(limit))
		return nil
	}

	if err != nil {
		if !c.Probe(err) { // A mere check whether the port is open is not logged as a refusal.
			n.refusedInTLS(c.RemoteAddr().String(), c.port, err)
		}
		return nil
	}

	c.Open()
	if c.port == identity.WebPort { // Metrics are scraped on this port, and scraping must not change them.
		return t
	}

	kind := "full"
	if t.ConnectionState().DidResume {
		kind = "resumed"
	}

	n.Metrics.Handshakes.WithLabelValues(kind).Inc()
	return t
}
