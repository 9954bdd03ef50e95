package broker

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/broker/authority"
	"github.com/waxwing-mq/waxwing/broker/request"
	"github.com/waxwing-mq/waxwing/broker/session"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Deadlines of a connection's beginning.
const (
	handshakeTimeout = 5 * time.Second
	helloTimeout     = 5 * time.Second
	refuseTimeout    = time.Second
)

// welcome takes a connection from its first byte to WELCOME. It is served on a goroutine of its own: a handshake takes
// a large stack, which the goroutine that reads frames would keep for as long as the connection lives.
func (s *Server) welcome(ctx context.Context, raw *pendingConn) {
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

// greet shakes hands and answers HELLO. Whoever is refused is told why, and nil is returned.
func (s *Server) greet(ctx context.Context, raw *pendingConn) *conn {
	t := tls.Server(raw, raw.limitConfig(s.node.Identity.ServerConfig(identity.ClientPort)))
	err := t.HandshakeContext(ctx)
	if raw.release() {
		s.rejectConn(raw, "handshakes_at_once")
		return nil
	}
	if err != nil {
		s.refusedInTLS(raw, err)
		return nil
	}
	raw.Open()
	state := t.ConnectionState()
	peer, err := s.node.Identity.Peer(state)
	s.node.Metrics.Handshakes.WithLabelValues(handshakeKind(&state)).Inc()
	if err != nil {
		s.refuse(t, &peer, request.FromIdentity(err))
		return nil
	}
	s.calls.AddSeen(&peer)
	c := s.newConn(t, peer)
	if fail := s.addConn(c); fail != nil {
		s.refuse(t, &peer, fail)
		return nil
	}
	if fail := c.introduce(); fail != nil {
		s.refuse(t, &peer, fail)
		s.removeConn(c)
		return nil
	}
	return c
}

// introduce checks once more who the client is, now that a revocation would find the connection, and answers HELLO.
func (c *conn) introduce() *request.Error {
	if err := c.s.node.Identity.Recheck(&c.peer); err != nil {
		return request.FromIdentity(err)
	}
	fail := c.hello()
	if fail == nil {
		return nil
	}
	// revoked meanwhile: that is why, not the read that failed
	if ended := request.As(context.Cause(c.ctx)); ended != nil {
		return ended
	}
	return fail
}

func handshakeKind(cs *tls.ConnectionState) string {
	if cs.DidResume {
		return "resumed"
	}
	return "full"
}

// refusedInTLS logs a handshake that failed; the peer got an alert.
func (s *Server) refusedInTLS(raw net.Conn, err error) {
	refused := s.node.Identity.Refusal(identity.ClientPort, err)
	reason := string(refused.Reason)
	s.node.Metrics.Refused(reason)
	s.node.Audit.Info("refused", "port", "client", "remote", raw.RemoteAddr().String(), "code", "tls",
		"reason", reason, "detail", refused.Detail, "claimed", refused.Identity)
	host, _, _ := net.SplitHostPort(raw.RemoteAddr().String())
	if skipped, ok := s.node.LogLimiter.Allow(host, reason); ok {
		s.node.Logger.Warn("handshake refused", "remote", raw.RemoteAddr().String(), "reason", reason, "identity",
			session.Printable(refused.Identity), "error", session.Printable(refused.Detail), "suppressed", skipped)
	}
}

// refuse tells the peer why, in a typed frame, and logs it. Not one byte of the peer's was
// interpreted beyond its HELLO.
func (s *Server) refuse(t *tls.Conn, peer *identity.Peer, fail *request.Error) {
	s.node.Metrics.Refused(fail.Code.String())
	s.node.Metrics.Failed(fail)
	who := string(peer.Principal)
	s.node.Audit.Info("refused", append(peer.Who(), "port", "client", "remote", t.RemoteAddr().String(),
		"code", fail.Code.String(), "reason", fail.Text)...)
	if skipped, ok := s.node.LogLimiter.Allow(who, fail.Code.String()); ok {
		s.node.Logger.Warn("connection refused", "identity", session.Printable(who), "remote", t.RemoteAddr().String(),
			"code", fail.Code.String(), "reason", session.Printable(fail.Text), "suppressed", skipped)
	}
	sendRefusal(t, peer, fail)
}

func sendRefusal(t *tls.Conn, peer *identity.Peer, fail *request.Error) {
	m := protocol.Refused{Code: fail.Code, Text: fail.Text, Identity: string(peer.Principal)}
	t.SetDeadline(time.Now().Add(refuseTimeout))
	t.Write(protocol.AppendFrame(nil, &m, 0))
	t.CloseWrite()
	identity.Drain(t)
}

// hello reads HELLO and answers WELCOME.
func (c *conn) hello() *request.Error {
	c.tls.SetDeadline(time.Now().Add(helloTimeout))
	defer c.noDeadline()
	body, err := c.frames.Next()
	if err != nil {
		return &request.Error{Code: protocol.CodeMalformed,
			Text: fmt.Sprintf("the first frame must be HELLO and arrive within %v: %v", helloTimeout, err)}
	}
	if kind, _, err := protocol.Peek(body); err != nil || kind != protocol.KindHello {
		return &request.Error{Code: protocol.CodeMalformed, Text: fmt.Sprintf("the first frame must be HELLO, not %v",
			kind)}
	}
	id, m, err := protocol.Decode(body)
	if err != nil {
		return &request.Error{Code: protocol.CodeMalformed, Text: err.Error()}
	}
	hello := m.(*protocol.Hello)
	if !slices.Contains(hello.Versions, protocol.Version) {
		return &request.Error{Code: protocol.CodeUnsupported,
			Text: fmt.Sprintf("this broker supports protocol version %d, but the client offers %v; use a client version that "+
				"supports it", protocol.Version, hello.Versions)}
	}
	c.allowsNoQuorum.Store(slices.Contains(hello.Features, noQuorumFeature))
	if !c.allowsNoQuorum.Load() {
		if fail := c.awaitAuthority(); fail != nil {
			return fail
		}
	}
	if fail := c.scheduleExpiry(); fail != nil {
		return fail
	}
	c.frames.SetMax(c.s.node.Limits.FrameBytes())
	c.client = session.Printable(hello.Client)
	c.welcomedMs.Store(time.Now().UnixMilli())
	if _, err := c.tls.Write(protocol.AppendFrame(nil, c.welcomeMessage(), id)); err != nil {
		return &request.Error{Code: protocol.CodeMalformed, Text: err.Error()}
	}
	return nil
}

func (c *conn) welcomeMessage() *protocol.Welcome {
	s := c.s
	var features []string
	if c.allowsNoQuorum.Load() {
		features = []string{noQuorumFeature}
	}
	return &protocol.Welcome{
		Features: features,
		Version:  protocol.Version, Node: s.node.ID, Cluster: s.node.Replica.View().ClusterID(), Leader: s.leader(),
		Broker:   s.node.Version,
		Identity: string(c.peer.Principal), Resumed: c.peer.Resumed, ExpiresMs: c.expiry.unixMilli(),
		PolicyVer: s.node.Authority.Policy().Version(), Limits: s.node.Limits.Wire(),
	}
}

// awaitAuthority holds a client back while the node starts, and refuses it if the node must not serve it.
func (c *conn) awaitAuthority() *request.Error {
	ctx, cancel := context.WithTimeout(c.ctx, helloTimeout)
	defer cancel()
	if err := c.s.node.Authority.Ready(ctx); err != nil || !c.s.node.Authority.Valid() {
		return authority.ErrNoQuorum
	}
	c.tls.SetDeadline(time.Now().Add(helloTimeout))
	return nil
}
