package issuer

import (
	"context"
	"crypto/tls"
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/accept"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/guard"
	"github.com/waxwing-mq/waxwing/protocol"
)

// answerTimeout is how long a client may take to read its answer.
const answerTimeout = time.Second

// Serve answers the one request of a connection whose protocol is that of enrolment or renewal. The client is still
// unknown, so the caller keeps the deadline and the limits of the handshake in force until Serve releases pending. The
// caller closes the connection.
func (i *Issuer) Serve(ctx context.Context, conn *tls.Conn, pending *accept.Conn) {
	m, fail := readRequest(conn)
	if evicted := pending.Release(); evicted {
		return
	}

	var signed *issued
	kind := "enroll"
	cs := conn.ConnectionState()
	if cs.NegotiatedProtocol == identity.ALPNRenew {
		kind = "renew"
	}
	origin := []any{"port", "client", "remote", conn.RemoteAddr().String()}

	// The age of the certificate is left out: renewing is how a client meets a requirement on that age.
	connection := policy.Connection{HybridKex: identity.PostQuantum(cs.CurveID)}
	switch {
	case fail != nil:
	case cs.NegotiatedProtocol == identity.ALPNRenew && len(m.CSR) == 0:
		answer, fail := i.check(ctx, cs.PeerCertificates, m)
		reply(conn, answer, fail)
		return
	case cs.NegotiatedProtocol == identity.ALPNRenew:
		signed, fail = i.renew(ctx, cs.PeerCertificates, connection, m.CSR)
	case len(m.JWT) > 0:
		answer, fail := i.serveExchange(ctx, &exchange{pending: pending}, connection, m, origin)
		reply(conn, answer, fail)
		return
	default:
		signed, fail = i.enroll(ctx, conn.RemoteAddr(), connection, m)
	}

	i.report(kind, signed, fail, origin...)
	if fail != nil {
		reply(conn, nil, fail)
		return
	}
	reply(conn, i.answer(m, signed.chain), nil)
}

// reply sends the one answer of a connection.
func reply(conn *tls.Conn, answer protocol.Message, fail *apierror.Error) {
	if fail != nil {
		answer = &protocol.Refused{Code: fail.Code(), Text: fail.Text()}
	}
	send(conn, answer)
}

// send writes the last frames of a connection. It ignores errors, since the connection ends anyway.
func send(conn *tls.Conn, messages ...protocol.Message) {
	var frames []byte
	for _, m := range messages {
		frames = protocol.AppendFrame(frames, m, 0)
	}

	conn.SetDeadline(time.Now().Add(answerTimeout))
	conn.Write(frames)
	conn.CloseWrite()
	identity.Drain(conn) // Closing with unread bytes would reset the connection, and could discard the answer.
}

func readRequest(conn *tls.Conn) (*protocol.CertRequest, *apierror.Error) {
	malformed := func(why any) *apierror.Error {
		return apierror.New(protocol.CodeMalformed, fmt.Sprintf("expected one CERT_REQUEST (see PROTOCOL.md): %v", why))
	}

	frames := protocol.NewFrameReader(conn, protocol.CertRequestBytesMax)
	defer frames.Release()
	body, err := frames.Next()
	if err != nil {
		return nil, malformed(err)
	}

	// The kind is checked first, so that an unknown client can reach no decoder but this one.
	if kind, _, err := protocol.Peek(body); err != nil || kind != protocol.KindCertRequest {
		return nil, malformed("got " + kind.String())
	}

	var m protocol.Message
	err = guard.Decode(guard.Frame, func() (err error) {
		_, m, err = protocol.Decode(body)
		return err
	})
	if err != nil {
		return nil, malformed(err)
	}
	return m.(*protocol.CertRequest), nil
}
