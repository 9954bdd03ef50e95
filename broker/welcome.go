package broker

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"slices"
	"syscall"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Deadlines of connection setup.
const (
	helloTimeout  = 5 * time.Second
	refuseTimeout = time.Second
)

// welcome takes a connection from its first byte to WELCOME, and then serves it on a new goroutine. The handshake needs
// a large stack, which would otherwise stay allocated for as long as the connection lives.
func (s *Server) welcome(ctx context.Context, raw *session.PendingConn) {
	growStack(0)
	c := s.greet(ctx, raw)
	if c == nil {
		raw.Close()
		return
	}
	s.connections.Go(func() {
		defer raw.Close()
		defer s.removeConn(c)
		c.serve(ctx)
	})
}

// greet does the TLS handshake and answers HELLO. If the client is refused, greet tells it why and returns nil.
func (s *Server) greet(ctx context.Context, raw *session.PendingConn) *conn {
	ticketEpoch := s.node.Identity.TicketEpoch()
	t := raw.Handshake(ctx)
	if t == nil {
		return nil
	}

	peer, err := s.node.Identity.Peer(t.ConnectionState())
	if err != nil {
		s.refuse(t, &peer, apierror.FromIdentity(err))
		return nil
	}
	peer.TicketEpoch = ticketEpoch

	// Register the connection before HELLO, so that it counts against the identity's limits while the client is silent.
	c := s.newConn(t, peer)
	if fail := s.addConn(c); fail != nil {
		s.refuse(t, &peer, fail)
		return nil
	}

	if fail := c.introduce(); fail != nil {
		if fail != errLeftBeforeWelcome {
			s.refuse(t, &peer, fail)
		}
		s.removeConn(c)
		return nil
	}
	return c
}

// introduce answers HELLO, or returns why the client is refused.
func (c *conn) introduce() *apierror.Error {
	fail := c.hello()
	if fail == nil {
		return nil
	}
	// If the client was revoked meanwhile, report that instead of the failed read.
	if ended := apierror.As(context.Cause(c.ctx)); ended != nil {
		return ended
	}
	return fail
}

// refuse tells the peer why it is refused. Nothing that the peer sent after HELLO was interpreted.
func (s *Server) refuse(t *tls.Conn, peer *identity.Peer, fail *apierror.Error) {
	s.node.Refused(t.RemoteAddr().String(), peer, fail)
	sendRefusal(t, peer, fail)
}

// sendRefusal sends REFUSED. It ignores errors, because the connection is closed in any case. It reads what the client
// has sent, or closing would reset the connection and might discard the frame.
func sendRefusal(t *tls.Conn, peer *identity.Peer, fail *apierror.Error) {
	m := protocol.Refused{Code: fail.Code(), Text: fail.Text(), Identity: string(peer.Principal),
		Retry: fail.Code().Retryable()}
	t.SetDeadline(time.Now().Add(refuseTimeout))
	t.Write(protocol.AppendFrame(nil, &m, 0))
	t.CloseWrite()
	identity.Drain(t)
}

// errLeftBeforeWelcome is no refusal. Diagnostic commands and load balancers only want the handshake, and clients drop
// the slower of two attempts to connect.
var errLeftBeforeWelcome = apierror.New(protocol.CodeMalformed, "the client has closed the connection before WELCOME")

// hello reads HELLO, chooses the protocol version and the features, has the caller admitted, and answers WELCOME.
func (c *conn) hello() *apierror.Error {
	c.tls.SetDeadline(time.Now().Add(helloTimeout))
	defer c.noDeadline()

	body, err := c.frames.Next()
	if errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) {
		return errLeftBeforeWelcome
	}
	if err != nil {
		return apierror.New(protocol.CodeMalformed,
			fmt.Sprintf("the first frame must be HELLO and arrive within %v: %v", helloTimeout, err))
	}

	kind, id, err := protocol.PeekRequest(body)
	if err != nil || kind != protocol.KindHello {
		return apierror.New(protocol.CodeMalformed,
			fmt.Sprintf("the first frame must be HELLO, not %v; see PROTOCOL.md", kind))
	}

	hello := new(protocol.Hello)
	if err := protocol.DecodeRequest(body, hello); err != nil {
		return malformed(err)
	}

	version := format.Wire.Choose(hello.Versions...)
	if version == 0 {
		return apierror.New(protocol.CodeUnsupported,
			fmt.Sprintf("this broker supports protocol version %d, but the client offers %v; use a client version that "+
				"supports it", format.Wire.Newest(), hello.Versions))
	}

	c.caller.ReadsPlain = slices.Contains(hello.Features, protocol.FeaturePlain)
	c.caller.ReadsPieces = c.caller.ReadsPlain
	c.caller.IsWorker = slices.Contains(hello.Features, protocol.FeatureWorker)
	c.caller.ReadsZstd = slices.Contains(hello.Features, protocol.FeatureZstd)
	c.caller.ReadsZstdRuns = slices.Contains(hello.Features, protocol.FeatureZstdRuns)
	c.caller.ReadsShort = slices.Contains(hello.Features, protocol.FeatureShortBatches)
	c.caller.BatchVersion = format.BatchFor(version)

	// Admit waits for a node that is still starting.
	statusOnly := slices.Contains(hello.Features, noQuorumFeature)
	ctx, cancel := context.WithTimeout(c.ctx, helloTimeout)
	defer cancel()
	if fail := c.caller.Lifetime.Admit(ctx, hello.Client, statusOnly); fail != nil {
		return fail
	}

	// Describing the client's first topic in WELCOME saves it a round trip before it publishes.
	c.caller.Welcomed = c.caller.DescribeQuietly(topic.Name(hello.Topic))

	// The list waits in the outbox, so it follows WELCOME and precedes every answer.
	welcome := c.welcomeMessage(version, statusOnly)
	if slices.Contains(hello.Features, protocol.FeatureMembers) {
		welcome.Features = append(welcome.Features, protocol.FeatureMembers)
		c.server.subscribeToMembers(c)
	}
	if slices.Contains(hello.Features, progressFeature) {
		welcome.Features = append(welcome.Features, progressFeature)
		c.progress.wanted = true
	}

	// Admit may have used up the first deadline. Only an admitted client may send frames of full size.
	c.tls.SetDeadline(time.Now().Add(helloTimeout))
	c.frames.SetMax(c.server.node.Limits.FrameBytes())
	if _, err := c.tls.Write(protocol.AppendFrame(nil, welcome, id)); err != nil {
		return errLeftBeforeWelcome
	}
	return nil
}

func (c *conn) welcomeMessage(version uint64, statusOnly bool) *protocol.Welcome {
	s := c.server
	var features []string
	if statusOnly {
		features = []string{noQuorumFeature}
	}
	if c.caller.ReadsZstd {
		features = append(features, protocol.FeatureZstd)
	}
	if c.caller.ReadsZstdRuns {
		features = append(features, protocol.FeatureZstdRuns)
	}
	if c.caller.ReadsPlain {
		features = append(features, protocol.FeaturePlain)
	}
	if c.caller.ReadsShort {
		features = append(features, protocol.FeatureShortBatches)
	}

	return &protocol.Welcome{
		Features: features,
		Version:  version, Node: s.node.ID, Cluster: s.node.Replica.View().ClusterID(), Leader: s.leader(),
		Broker:   s.node.Version,
		Identity: string(c.peer.Principal), Resumed: c.peer.Resumed, ExpiresMs: c.caller.Lifetime.ExpiresMs(),
		PolicyVer: s.node.Authority.Policy().Version(), Limits: s.node.Limits.Wire(), Topic: c.caller.Welcomed,
		ReplacedBy: s.node.Replica.View().Fencing().ReplacedBy, Fences: s.fences(),
	}
}

// growStack makes the stack large enough for a handshake while it is still empty, and so cheap to copy.
//
//go:noinline
func growStack(i int) byte {
	var frame [12 << 10]byte
	return frame[i]
}
