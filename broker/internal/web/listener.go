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

// tlsListener gives http.Server only connections that have completed their TLS handshake, under the limits that all
// client ports share.
type tlsListener struct {
	server   *Server
	tcp      net.Listener
	ctx      context.Context // ends when the listener is closed, and with it all sessions
	cancel   context.CancelFunc
	accepted chan *tls.Conn
	failed   chan error // cap 1: why the port accepts no more
	conns    sync.Map   // *tls.Conn -> *conn
	work     sync.WaitGroup
}

func (s *Server) newListener(ctx context.Context, l net.Listener) *tlsListener {
	g := &tlsListener{server: s, tcp: l, accepted: make(chan *tls.Conn), failed: make(chan error, 1)}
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

// Close stops accepting, and ends all handshakes and sessions.
func (g *tlsListener) Close() error {
	g.cancel()
	return g.tcp.Close()
}

// acceptLoop accepts connections until the port is closed or fails, and then waits for them.
func (g *tlsListener) acceptLoop() {
	defer g.work.Wait()
	g.failed <- accept.Loop(g.ctx, g.tcp, g.server.options.Logger.With("listener", "https"), g.admit)
}

// admit starts a handshake unless a limit is reached.
func (g *tlsListener) admit(raw net.Conn) {
	admit := g.server.admit
	if b := g.server.options.Broker(); b != nil {
		admit = b.AdmitHandshake
	}
	c := newConn(g.server, raw)
	pending := admit(c, identity.WebPort)
	if pending == nil {
		return
	}
	g.work.Go(func() {
		if t := pending.Handshake(g.ctx); t != nil && c.open(t.ConnectionState()) {
			g.work.Go(func() { g.serve(c, t) }) // on a new goroutine, without the large stack of the handshake
			return
		}
		c.Close()
	})
}

// serve passes a connection to http.Server and waits for its end.
func (g *tlsListener) serve(c *conn, t *tls.Conn) {
	defer c.finish()
	t.SetDeadline(time.Time{})
	g.conns.Store(t, c)
	select {
	case g.accepted <- t:
		c.awaitEnd(g.ctx)
	case <-g.ctx.Done():
		g.conns.Delete(t)
	}
}

// connContext returns the context of the requests of a connection that Accept has returned.
func (g *tlsListener) connContext(ctx context.Context, t net.Conn) context.Context {
	c, _ := g.conns.LoadAndDelete(t)
	return c.(*conn).requestContext(ctx)
}
