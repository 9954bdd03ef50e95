package broker

import (
	"context"
	"fmt"
	"net"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/manage"
	"github.com/waxwing-mq/waxwing/broker/internal/nodequery"
	"github.com/waxwing-mq/waxwing/broker/internal/reqreply"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Session connects a caller to the request table. It is all that a front end needs, whatever protocol it speaks. A
// front end makes these calls, in this order:
//
//	Server.AdmitHandshake, PendingConn.Handshake, identity.Source.Peer, Server.Connect, Lifetime.Admit, Lifetime.Begin
//	for each request: Input.Reserve if it is large, Input.AwaitRoom, Handle, Input.Release
//	Finish, Lifetime.Disconnect
type Session struct {
	caller    *session.Caller
	calls     *reqreply.Client
	queries   nodequery.Client
	snapshots *manage.Snapshots
}

// AdmitHandshake applies the limits of handshakes to a new connection; see session.Node.AdmitHandshake.
func (s *Server) AdmitHandshake(raw net.Conn, port identity.Port) *session.PendingConn {
	return s.node.AdmitHandshake(raw, port)
}

// PaceHandshake delays a burst of connections from one host before AdmitHandshake; see accept.Limiter.Pace.
func (s *Server) PaceHandshake(ctx context.Context, raw net.Conn, port identity.Port) (done func()) {
	return s.node.Handshakes[port].Pace(ctx, raw.RemoteAddr())
}

// Connect opens a session for a peer that has finished its handshake; see session.Node.Connect.
func (s *Server) Connect(ctx context.Context, peer identity.Peer, t session.Transport) (*Session, *apierror.Error) {
	s.queries.AddSeen(&peer)
	caller, fail := s.node.Connect(ctx, peer, t)
	if fail != nil {
		return nil, fail
	}
	return &Session{caller: caller, calls: s.calls.Client(caller), snapshots: manage.NewSnapshots(caller),
		queries: nodequery.Client{Service: s.queries, Caller: caller}}, nil
}

// Refused counts, audits and logs a peer that got no session.
func (s *Server) Refused(remote string, peer *identity.Peer, fail *apierror.Error) {
	s.node.Refused(remote, peer, fail)
}

// ExpectRequest creates the counter for a kind of request that only one front end has, so that it starts at 0.
func (s *Server) ExpectRequest(kind string) { s.node.Metrics.Requests.WithLabelValues(kind) }

// Caller returns the caller of the session.
func (s *Session) Caller() *session.Caller { return s.caller }

// Handle runs a request, whose answer goes to the session's Output under id. Call it from one goroutine. It blocks
// while the caller is at a limit. After an error the front end must end the session.
func (s *Session) Handle(id uint64, m protocol.Message) error {
	op, ok := requests[m.Kind()]
	switch {
	case !ok:
		return s.unknownKind(m.Kind(), id)
	case !s.caller.Accept(m.Kind(), id):
		return nil
	case op.inline != nil:
		if _, fail := s.caller.Authorize(op.right, m); fail != nil {
			s.caller.Answer(id, nil, fail)
			return nil
		}
		return op.inline(s, id, m)
	}

	return session.Rule{Right: op.right, Logged: op.logged}.Serve(s.caller, id, m,
		func(auth cluster.AuthVersion) (protocol.Message, *apierror.Error) { return op.handle(s, id, auth, m) })
}

// unknownKind handles a frame whose kind is not in the table. A kind of a later version gets an error answer. A kind
// that only brokers send ends the connection.
func (s *Session) unknownKind(kind protocol.Kind, id uint64) error {
	if kind.Known() {
		return apierror.New(protocol.CodeMalformed, fmt.Sprintf("clients must not send a %v frame", kind))
	}
	s.caller.Answer(id, nil, apierror.New(protocol.CodeUnsupported,
		fmt.Sprintf("protocol version %d has no frame kind %d", protocol.Version, kind)))
	return nil
}

// Finish releases what the session holds, once its context has ended. flush waits for the front end's last write.
func (s *Session) Finish(flush func() session.Traffic) {
	s.calls.Leave()
	s.caller.Lifetime.Finish(flush())
	s.snapshots.End()
}
