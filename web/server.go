package web

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/policy"
)

// Limits of one request. The server closes the connection of a client that exceeds them.
const (
	headerTimeout  = 5 * time.Second
	requestTimeout = 30 * time.Second
	idleTimeout    = time.Minute
	headerBytes    = 16 << 10
)

// Options are the parts of a node that the pages show.
type Options struct {
	NodeID   string // this node's own certificate may read health
	Identity *identity.Source
	Policy   func() *policy.Policy // returns nil while the policy is unknown
	Gatherer prometheus.Gatherer
	Checks   []Check // readiness, in the order they are shown
	Logger   *slog.Logger
	Audit    *slog.Logger // who did what: package audit
}

// Check is one condition of readiness. Func must be fast: every request calls it, on many goroutines.
type Check struct {
	Name string
	Func func(context.Context) error
}

// Server answers HTTPS requests. Make one with New.
type Server struct {
	options Options
	http    *http.Server
	refused *refusalLog
}

// New builds a server; it opens nothing.
func New(o Options) *Server {
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	o.Audit = cmp.Or(o.Audit, slog.New(slog.DiscardHandler))
	s := &Server{options: o, refused: newRefusalLog()}
	s.http = &http.Server{
		Handler:           s.routes(),
		ReadHeaderTimeout: headerTimeout,
		ReadTimeout:       requestTimeout,
		WriteTimeout:      requestTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    headerBytes,
		ErrorLog:          slog.NewLogLogger(o.Logger.Handler(), slog.LevelDebug),
		TLSConfig:         o.Identity.ServerConfig(identity.WebPort),
	}
	return s
}

// Serve accepts on a plain listener, speaks TLS on it, and returns when Shutdown was
// called or the listener fails.
func (s *Server) Serve(ctx context.Context, l net.Listener) error {
	s.http.BaseContext = func(net.Listener) context.Context { return ctx }
	g := s.newListener(ctx, l)
	var accepting sync.WaitGroup
	accepting.Go(g.acceptLoop)
	err := s.http.Serve(g)
	g.Close()
	accepting.Wait()
	if !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve https: %w", err)
	}
	return nil
}

// Shutdown stops accepting and waits for requests in progress, at most until ctx ends.
func (s *Server) Shutdown(ctx context.Context) error {
	if err := s.http.Shutdown(ctx); err != nil {
		return errors.Join(fmt.Errorf("shut down https: %w", err), s.http.Close())
	}
	return nil
}
