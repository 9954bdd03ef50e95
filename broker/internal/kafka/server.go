package kafka

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker"
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/mux"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/accept"
)

// Options are the parts of a node that the server works with.
type Options struct {
	Broker   *broker.Server
	Identity *identity.Source
	Logger   *slog.Logger
	API      api.Options
}

// Server serves Kafka clients.
type Server struct {
	options Options
	calls   map[kmsg.Key]*api.Call
	work    sync.WaitGroup
}

// New builds a server.
func New(o Options) *Server {
	o.Logger = o.Logger.With("listener", identity.KafkaPort.String())
	s := &Server{options: o, calls: map[kmsg.Key]*api.Call{}}
	for _, c := range Calls() {
		s.calls[c.Key] = &c
		o.Broker.ExpectRequest("KAFKA_" + c.Key.Name())
	}
	return s
}

// Serve accepts connections from a plain listener until ctx ends or the listener fails. Then it closes the listener and
// all connections, and waits for them.
func (s *Server) Serve(ctx context.Context, l net.Listener) error {
	defer s.work.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { l.Close() })
	err := accept.Loop(ctx, l, s.options.Logger, func(raw net.Conn) { s.admit(ctx, raw) })
	if ctx.Err() != nil {
		return nil
	}
	return fmt.Errorf("accept Kafka clients: %w", err)
}

// admit starts a handshake unless a limit is reached.
func (s *Server) admit(ctx context.Context, raw net.Conn) {
	pending := s.options.Broker.AdmitHandshake(raw, identity.KafkaPort)
	if pending == nil {
		return
	}
	s.work.Go(func() {
		if t := pending.Handshake(ctx); t != nil {
			s.work.Go(func() { s.serve(ctx, raw, t) }) // on a new goroutine, without the large stack of the handshake
			return
		}
		raw.Close()
	})
}

// serve opens the session of a connection and runs it. Kafka's protocol cannot tell a client why it gets no session.
func (s *Server) serve(ctx context.Context, raw net.Conn, t *tls.Conn) {
	defer t.NetConn().Close()
	b := s.options.Broker
	remote := t.RemoteAddr().String()
	peer, err := s.options.Identity.PeerAt(identity.KafkaPort, t.ConnectionState())
	if err != nil {
		b.Refused(remote, &peer, apierror.FromIdentity(err))
		return
	}
	if opened, err := mux.Open(b, peer, mux.Options{RemoteAddr: remote, Client: "kafka"}); err == nil {
		newConn(s, raw, t, opened).run(ctx)
	}
}
