package web

import (
	"context"
	"crypto/tls"
	"net"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/accept"
)

// tlsListener gives http.Server only connections that have completed their TLS handshake, under the limits that all
// client ports share.
type tlsListener struct {
	server   *Server
	tcp      net.Listener
	ctx      context.Context // ends when the listener is closed, and with it all sessions
	cancel   context.CancelFunc
	accepted chan *tls.Conn
	failed   chan error // cap 1: the error that has ended the accept loop
	conns    sync.Map   // *tls.Conn -> *conn, until connContext takes the entry
	work     sync.WaitGroup
}

func (s *Server) newListener(ctx context.Context, l net.Listener) *tlsListener {
	listener := &tlsListener{server: s, tcp: l, accepted: make(chan *tls.Conn), failed: make(chan error, 1)}
	listener.ctx, listener.cancel = context.WithCancel(ctx)
	return listener
}

// Accept returns the next connection whose handshake has succeeded.
func (l *tlsListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.accepted:
		return c, nil
	case err := <-l.failed:
		return nil, err
	case <-l.ctx.Done():
		return nil, net.ErrClosed
	}
}

// Addr is the address of the listener.
func (l *tlsListener) Addr() net.Addr { return l.tcp.Addr() }

// Close stops accepting, and ends all handshakes and sessions.
func (l *tlsListener) Close() error {
	l.cancel()
	return l.tcp.Close()
}

// acceptLoop accepts connections until the port is closed or fails. It then waits until those connections have ended.
func (l *tlsListener) acceptLoop() {
	defer l.work.Wait()
	l.failed <- accept.Loop(l.ctx, l.tcp, l.server.options.Logger.With("listener", "https"), l.admit)
}

// admit starts a handshake unless a limit is reached.
func (l *tlsListener) admit(raw net.Conn) {
	admit := l.server.admit
	if b := l.server.options.Broker(); b != nil {
		admit = b.AdmitHandshake
	}

	c := newConn(l.server, raw)
	pending := admit(c, identity.WebPort)
	if pending == nil {
		return
	}

	l.work.Go(func() {
		if t := pending.Handshake(l.ctx); t != nil && c.open(t.ConnectionState()) {
			l.work.Go(func() { l.serve(c, t) }) // on a new goroutine, without the large stack of the handshake
			return
		}
		c.Close()
	})
}

// serve passes a connection to http.Server and waits for its end.
func (l *tlsListener) serve(c *conn, t *tls.Conn) {
	defer c.finish()
	t.SetDeadline(time.Time{}) // clear the deadline of the handshake
	l.conns.Store(t, c)
	select {
	case l.accepted <- t:
		c.awaitEnd(l.ctx)
	case <-l.ctx.Done():
		l.conns.Delete(t)
	}
}

// connContext returns the context of the requests of a connection that Accept has returned.
func (l *tlsListener) connContext(ctx context.Context, t net.Conn) context.Context {
	c, _ := l.conns.LoadAndDelete(t)
	return c.(*conn).requestContext(ctx)
}
