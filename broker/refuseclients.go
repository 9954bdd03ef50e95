package broker

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/issuer"
	"github.com/waxwing-mq/waxwing/broker/internal/request"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/accept"
	"github.com/waxwing-mq/waxwing/protocol"
)

// refusalsAtOnce is how many clients RefuseClients answers at once. Other connections are closed without an answer.
const refusalsAtOnce = 64

// DeadlineListener is a listener that can stop accepting and resume later, such as a *net.TCPListener.
type DeadlineListener interface {
	net.Listener
	SetDeadline(t time.Time) error
}

// RefuseClients answers the clients of a node that cannot serve yet, since it waits for a majority: after the
// handshake, each client is refused with no_quorum and the reason. It returns soon after ctx has ended; Serve can then
// use the listener. Certificate requests go to i, because other nodes may need a renewal to form the majority.
func RefuseClients(ctx context.Context, l DeadlineListener, source *identity.Source, i *issuer.Issuer,
	why func() error) error {
	interrupted := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(interrupted)
		l.SetDeadline(time.Unix(1, 0))
	})
	err := refuseClients(ctx, l, source, i, why)
	if !stop() {
		<-interrupted
	}
	l.SetDeadline(time.Time{})
	return err
}

func refuseClients(ctx context.Context, l net.Listener, source *identity.Source, i *issuer.Issuer,
	why func() error) error {
	slots := make(chan struct{}, refusalsAtOnce)
	var work sync.WaitGroup
	defer work.Wait()
	err := accept.Loop(ctx, l, slog.New(slog.DiscardHandler), func(raw net.Conn) {
		select {
		case slots <- struct{}{}:
			work.Go(func() {
				refuseClient(ctx, raw, source, i, why())
				<-slots
			})
		default:
			raw.Close()
		}
	})
	if ctx.Err() != nil {
		return nil
	}
	return fmt.Errorf("accept clients: %w", err)
}

// refuseClient refuses one client. If ctx ends, it stops early and the client retries.
func refuseClient(ctx context.Context, raw net.Conn, source *identity.Source, i *issuer.Issuer, why error) {
	defer raw.Close()
	defer context.AfterFunc(ctx, func() { raw.Close() })()
	raw.SetDeadline(time.Now().Add(session.HandshakeTimeout))
	t := tls.Server(identity.Guard(raw), source.ServerConfig(identity.ClientPort))
	if t.HandshakeContext(ctx) != nil {
		return
	}
	if identity.IsCertificateRequest(t.ConnectionState().NegotiatedProtocol) {
		i.Serve(ctx, t, func() bool { return false })
		return
	}
	fail := request.New(protocol.CodeNoQuorum,
		fmt.Sprintf("this node does not serve clients yet: %v; connect to another node, or try again", why))
	peer, err := source.Peer(t.ConnectionState())
	if err != nil {
		fail = request.FromIdentity(err)
	}
	sendRefusal(t, &peer, fail)
}
