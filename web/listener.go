package web

import (
	"context"
	"crypto/tls"
	"net"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/accept"
)

// Limits on callers: the port is for a few monitoring systems.
const (
	handshakeTimeout = 5 * time.Second
	handshakesMax    = 32  // in progress
	connectionsMax   = 256 // a further one is closed at once
)

// tlsListener gives http.Server only connections that have completed their TLS handshake. http.Server could do the
// handshakes itself, but would not limit their number and size, and would not log refusals.
type tlsListener struct {
	server      *Server
	tcp         net.Listener
	config      *tls.Config
	ctx         context.Context
	cancel      context.CancelFunc
	accepted    chan *tls.Conn
	failed      chan error // cap 1: why the port accepts no more
	connections chan struct{}
	handshakes  chan struct{}
	work        sync.WaitGroup
}

func (s *Server) newListener(ctx context.Context, l net.Listener) *tlsListener {
	g := &tlsListener{server: s, tcp: l, config: s.options.Identity.ServerConfig(identity.WebPort),
		accepted: make(chan *tls.Conn), failed: make(chan error, 1),
		connections: make(chan struct{}, connectionsMax), handshakes: make(chan struct{}, handshakesMax)}
	g.ctx, g.cancel = context.WithCancel(ctx)
	return g
}

// Accept returns the next connection whose handshake has succeeded.
func (g *tlsListener) Accept() (net.Conn, error) {
	select {
	case c := <-g.accepted:
		return c, nil
	case err := <-g.failed:
		return nil, err
	case <-g.ctx.Done():
		return nil, net.ErrClosed
	}
}

// Addr is the address of the listener.
func (g *tlsListener) Addr() net.Addr { return g.tcp.Addr() }

// Close stops accepting and ends the handshakes in progress.
func (g *tlsListener) Close() error {
	g.cancel()
	return g.tcp.Close()
}

// acceptLoop accepts connections until the port is closed or fails.
func (g *tlsListener) acceptLoop() {
	defer g.work.Wait()
	g.failed <- accept.Loop(g.ctx, g.tcp, g.server.options.Logger.With("listener", "https"), g.admit)
}

// admit starts a handshake unless a limit is reached.
func (g *tlsListener) admit(raw net.Conn) {
	select {
	case g.connections <- struct{}{}:
	default:
		g.refuseConn(raw, "connections")
		return
	}
	c := &limitedConn{Conn: raw, release: sync.OnceFunc(func() { <-g.connections })}
	select {
	case g.handshakes <- struct{}{}:
	default:
		g.refuseConn(c, "handshakes")
		return
	}
	g.work.Go(func() {
		defer func() { <-g.handshakes }()
		g.handshake(c)
	})
}

func (g *tlsListener) refuseConn(raw net.Conn, limit string) {
	g.server.refused.warn(g.server.options.Logger, "connection refused", "listener", "https", "limit", limit, "remote",
		raw.RemoteAddr().String())
	g.server.options.Audit.Info("refused", "port", "https", "remote", raw.RemoteAddr().String(),
		"code", "limit", "reason", limit)
	raw.Close()
}

// auditConn writes the start and the end of a connection into the audit log.
func (g *tlsListener) auditConn(t *tls.Conn, raw *limitedConn) {
	peer, _ := g.server.options.Identity.Peer(t.ConnectionState()) // guard refuses it later if it has no rights
	began, audit := time.Now(), g.server.options.Audit
	who := append([]any{"port", "https", "remote", raw.RemoteAddr().String()}, peer.Who()...)
	audit.Info("connect", who...)
	leave := raw.release
	raw.release = sync.OnceFunc(func() {
		leave()
		audit.Info("disconnect", append(who, "seconds", time.Since(began).Round(time.Millisecond).Seconds())...)
	})
}

// handshake does the TLS handshake and passes the connection to Accept.
func (g *tlsListener) handshake(raw *limitedConn) {
	guard := identity.Guard(raw)
	t := tls.Server(guard, g.config)
	ctx, cancel := context.WithTimeout(g.ctx, handshakeTimeout)
	defer cancel()
	if err := t.HandshakeContext(ctx); err != nil {
		why := g.server.options.Identity.Refusal(identity.WebPort, err)
		g.server.refused.warn(g.server.options.Logger, "handshake refused", "listener", "https", "remote",
			raw.RemoteAddr().String(), "reason", string(why.Reason), "identity", identity.Printable(why.Identity, 256),
			"error", identity.Printable(why.Detail, 512))
		g.server.options.Audit.Info("refused", "port", "https", "remote", raw.RemoteAddr().String(), "code", "tls",
			"reason", string(why.Reason), "detail", why.Detail, "claimed", why.Identity)
		raw.Close()
		return
	}
	guard.Open()
	g.auditConn(t, raw)
	select {
	case g.accepted <- t:
	case <-g.ctx.Done():
		raw.Close()
	}
}

// limitedConn counts towards connectionsMax until it is closed.
type limitedConn struct {
	net.Conn
	release func()
}

func (p *limitedConn) Close() error {
	defer p.release()
	return p.Conn.Close()
}
