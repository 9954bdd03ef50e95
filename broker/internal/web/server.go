package web

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/waxwing-mq/waxwing/broker"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/identity"
)

// headerBytes limits the headers of one request. The server closes the connection of a client that exceeds it.
const headerBytes = 64 << 10

// idleTimeout is how long a connection may wait for its first or next request. A request that leaves just as the
// server closes fails, and its client cannot tell whether it has arrived. So clients and proxies must close first: Go
// does after 90 s, browsers after up to 300 s, and load balancers after 60 to 600 s. No periodic job is likely to meet
// this number.
const idleTimeout = 617 * time.Second

// Limits of an HTTP/2 connection. The connection's flow-control window is the sum of the windows of its streams, so
// that requests which wait for the identity's memory budget cannot block the body of another request.
const (
	streamsMax        = 32
	streamWindowBytes = 64 << 10
)

// Options are the parts of the node that the server uses.
type Options struct {
	NodeID   string // this node's own certificate may read health
	Identity *identity.Source
	Monitors session.Monitors
	Broker   func() *broker.Server // returns nil while the node starts
	Limits   session.Limits        // limits handshakes while the node starts; zero means the defaults
	Gatherer prometheus.Gatherer
	Checks   []Check // readiness, in the order they are shown
	Logger   *slog.Logger
	Audit    *slog.Logger // the audit log; see package audit
}

// Check is one condition of readiness. Func must be fast: every request calls it, on many goroutines.
type Check struct {
	Name string
	Func func(context.Context) error
}

// Server answers HTTPS requests. Make one with New.
type Server struct {
	options      Options
	http         *http.Server
	router       http.Handler
	refused      *refusalLog
	admit        session.Admission // admits handshakes until the broker has started
	sessionless  identityCounts    // connections without a session
	refusedBytes identityCounts    // memory of the open requests that no session accounts for
	serving      sync.Mutex        // held by Serve, so that Shutdown can wait for it
}

// New builds a server; it opens nothing.
func New(o Options) *Server {
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	o.Audit = cmp.Or(o.Audit, slog.New(slog.DiscardHandler))

	s := &Server{options: o, refused: newRefusalLog()}
	s.router = s.routes()
	s.admit = session.AdmitWhileStarting(o.Identity, o.Limits, o.Logger, o.Audit)
	s.sessionless.counts = map[identity.Principal]int{}
	s.refusedBytes.counts = map[identity.Principal]int{}

	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	protocols.SetHTTP2(true)

	s.http = &http.Server{
		Protocols:         protocols,
		Handler:           http.HandlerFunc(s.handleGuarded),
		ReadHeaderTimeout: idleTimeout, // it includes the wait for the first request, on a spare connection too
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    headerBytes,
		ErrorLog:          log.New(errorLog{o.Logger}, "", 0),
		TLSConfig:         o.Identity.ServerConfig(identity.WebPort),
		HTTP2: &http.HTTP2Config{MaxConcurrentStreams: streamsMax, MaxReadFrameSize: streamWindowBytes,
			MaxReceiveBufferPerStream: streamWindowBytes, MaxReceiveBufferPerConnection: streamsMax * streamWindowBytes,
			WriteByteTimeout: progressTimeout},
	}
	return s
}

// handle serves one request.
func (s *Server) handle(w http.ResponseWriter, r *http.Request) {
	c := connOf(r)
	c.handlers.RLock()
	defer c.handlers.RUnlock()
	c.requests.Add(1)

	// A connection gets its session only once, after the handshake. If that session is missing, has ended or may only ask
	// for the status, the client needs a new connection.
	if open, err := sessionOf(r); err != nil || open.StatusOnly() {
		w.Header().Set("Connection", "close")
	}

	handler, release := s.reserveMemory(c, r)
	defer release()
	serveWithDeadlines(handler, w, r)
}

// Serve accepts on a plain listener, speaks TLS on it, and returns when Shutdown was
// called or the listener fails.
func (s *Server) Serve(ctx context.Context, l net.Listener) error {
	s.serving.Lock()
	defer s.serving.Unlock()

	s.http.BaseContext = func(net.Listener) context.Context { return ctx }
	listener := s.newListener(ctx, l)
	s.http.ConnContext = listener.connContext

	var accepting sync.WaitGroup
	accepting.Go(listener.acceptLoop)
	err := s.http.Serve(listener)
	listener.Close()
	accepting.Wait()

	if !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve https: %w", err)
	}
	return nil
}

// Shutdown stops accepting, ends all sessions and waits for them. If ctx ends first, it closes their connections.
func (s *Server) Shutdown(ctx context.Context) error {
	err := s.http.Shutdown(ctx)
	if err != nil {
		err = errors.Join(fmt.Errorf("shut down https: %w", err), s.http.Close())
	}

	// Wait for Serve, which returns once all sessions have ended.
	s.serving.Lock()
	defer s.serving.Unlock()
	return err
}
