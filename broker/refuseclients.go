package broker

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/request"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/accept"
	"github.com/waxwing-mq/waxwing/protocol"
)

// DeadlineListener is a listener that can stop accepting and resume later, such as a *net.TCPListener.
type DeadlineListener interface {
	net.Listener
	SetDeadline(t time.Time) error
}

// RefuseClients answers the clients of a node that cannot serve yet, since it waits for a majority: after the
// handshake, each client is refused with no_quorum and the reason. It returns soon after ctx has ended; Serve can then
// use the listener. admit serves certificate requests, because other nodes may need a renewal to form the majority.
func RefuseClients(ctx context.Context, l DeadlineListener, source *identity.Source, admit session.Admission,
	why func() error) error {
	interrupted := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(interrupted)
		l.SetDeadline(time.Unix(1, 0))
	})
	err := refuseClients(ctx, l, source, admit, why)
	if !stop() {
		<-interrupted
	}
	l.SetDeadline(time.Time{})
	return err
}

func refuseClients(ctx context.Context, l net.Listener, source *identity.Source, admit session.Admission,
	why func() error) error {
	var work sync.WaitGroup
	defer work.Wait()
	err := accept.Loop(ctx, l, slog.New(slog.DiscardHandler), func(raw net.Conn) {
		if c := admit(raw, identity.ClientPort); c != nil {
			work.Go(func() { refuseClient(ctx, c, source, why()) })
		}
	})
	if ctx.Err() != nil {
		return nil
	}
	return fmt.Errorf("accept clients: %w", err)
}

// refuseClient refuses one client. If ctx ends, it stops early and the client retries.
func refuseClient(ctx context.Context, raw *session.PendingConn, source *identity.Source, why error) {
	defer raw.Close()
	defer context.AfterFunc(ctx, func() { raw.Close() })()
	t := raw.Handshake(ctx)
	if t == nil {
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
