package kafka

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker"
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/mux"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/accept"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Options are the parts of a node that the server works with.
type Options struct {
	Broker   *broker.Server
	Identity *identity.Source
	Logger   *slog.Logger
	API      api.Options

	// The port is closed while ServesClients reports false, and NewListener then opens it again.
	ServesClients func() bool
	NewListener   func(network, address string) (net.Listener, error)
}

// Server serves Kafka clients.
type Server struct {
	options Options
	calls   map[kmsg.Key]*api.Call
	work    sync.WaitGroup
	portErr atomic.Pointer[error] // see PortError

	overLimit chan struct{} // one element for each connection in reportLimit
}

// New builds a server.
func New(o Options) *Server {
	o.Logger = o.Logger.With("listener", identity.KafkaPort.String())
	s := &Server{options: o, calls: map[kmsg.Key]*api.Call{}, overLimit: make(chan struct{}, overLimitMax)}
	for _, c := range Calls() {
		s.calls[c.Key] = &c
		o.Broker.ExpectRequest("KAFKA_" + c.Key.Name())
	}
	return s
}

// Serve accepts connections from a plain listener until ctx ends or the listener fails. Then it closes the listener,
// drains and closes all connections, and waits for them.
//
// While the node serves no clients, its port is closed. Kafka's protocol cannot tell a client to stay away, and
// franz-go keeps a coordinator for as long as it can connect to it.
func (s *Server) Serve(ctx context.Context, l net.Listener) error {
	defer s.work.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	for l != nil {
		if err := s.acceptWhileServing(ctx, l); err != nil {
			return fmt.Errorf("accept Kafka clients: %w", err)
		}
		l = s.reopen(ctx, l.Addr())
	}
	return nil
}

// acceptWhileServing accepts connections until ctx ends, or a client arrives while the node serves none. It closes the
// listener.
func (s *Server) acceptWhileServing(ctx context.Context, l net.Listener) error {
	open, closePort := context.WithCancel(ctx)
	defer closePort()
	context.AfterFunc(open, func() { l.Close() })

	err := accept.Loop(open, l, s.options.Logger, func(raw net.Conn) {
		if !s.options.ServesClients() {
			closePort()
		}
		s.work.Go(func() { s.admit(ctx, raw) })
	})
	if open.Err() != nil {
		return nil
	}
	return err
}

// reopenInterval is how often a node whose port is closed checks whether it serves clients again.
const reopenInterval = 100 * time.Millisecond

// reopenRetry is the pause after the port could not be opened.
const reopenRetry = time.Second

// reopen opens the port once the node serves clients again. It returns nil if ctx ends first.
func (s *Server) reopen(ctx context.Context, address net.Addr) net.Listener {
	if ctx.Err() != nil {
		return nil
	}
	s.options.Logger.Warn(
		"the Kafka port is closed until this node serves clients again; for the reason, see: waxwing cluster status")

	for range tick.Every(ctx, reopenInterval) {
		if !s.options.ServesClients() {
			continue
		}

		l, err := s.options.NewListener("tcp", address.String())
		if err == nil {
			s.portErr.Store(nil)
			s.options.Logger.Info("the Kafka port is open again")
			return l
		}

		earlier := s.portErr.Swap(&err)
		if earlier == nil {
			s.options.Logger.Error("the Kafka port cannot be opened; trying again; if this lasts, check whether another "+
				"process uses listen.kafka", "error", err)
		}
		tick.Pause(ctx, reopenRetry)
	}
	return nil
}

// PortError returns an error while the port cannot be opened again. Another process may take it while it is closed.
func (s *Server) PortError() error {
	if err := s.portErr.Load(); err != nil {
		return fmt.Errorf("the Kafka port cannot be opened: %w; stop the process that has taken it", *err)
	}
	return nil
}

// admit does the handshake of a new connection unless a limit is reached, and starts to serve it.
func (s *Server) admit(ctx context.Context, raw net.Conn) {
	// kafka-go dials once for each partition, all at once, and reports an error after a few refusals.
	done := s.options.Broker.PaceHandshake(ctx, raw, identity.KafkaPort)
	defer done()

	pending := s.options.Broker.AdmitHandshake(raw, identity.KafkaPort)
	if pending == nil {
		return
	}

	t := pending.Handshake(ctx)
	if t == nil {
		raw.Close()
		return
	}
	s.work.Go(func() { s.serve(ctx, raw, t) }) // on a new goroutine, without the large stack of the handshake
}

// serve opens the session of a connection and runs it.
func (s *Server) serve(ctx context.Context, raw net.Conn, t *tls.Conn) {
	defer t.NetConn().Close()
	b := s.options.Broker
	remote := t.RemoteAddr().String()
	peer, err := s.options.Identity.PeerAt(identity.KafkaPort, t.ConnectionState())
	if err != nil {
		b.Refused(remote, &peer, apierror.FromIdentity(err))
		return
	}

	opened, err := mux.Open(b, peer, mux.Options{RemoteAddr: remote, Client: "kafka"})
	if err == nil {
		newConn(s, raw, t, opened).run(ctx)
	} else if fail := apierror.As(err); fail.Code() == protocol.CodeLimit {
		s.reportLimit(t, fail.Limit())
	}
}
