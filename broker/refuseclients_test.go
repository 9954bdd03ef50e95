package broker_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/broker"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/protocol"
)

// TestRefuseClients asks a node that cannot serve yet, and then uses its listener as if nothing had happened.
func TestRefuseClients(t *testing.T) {
	pki := identitytest.New(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	ctx, stop := context.WithCancel(t.Context())
	ended, source, discard := make(chan error, 1), pki.Source("n1"), slog.New(slog.DiscardHandler)
	go func() {
		ended <- broker.RefuseClients(ctx, l.(broker.DeadlineListener), source,
			session.AdmitWhileStarting(source, nil, session.Limits{}, discard, discard),
			func() error { return errors.New("no node leads") })
	}()
	for range 100 { // silent connections keep nobody out
		silent, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer silent.Close()
	}
	f := pki.ClientFiles("orders")
	_, err = client.Dial(t.Context(), client.Options{Servers: []string{l.Addr().String()}, CertFile: f.Cert,
		KeyFile: f.Key, CAFile: f.CA})
	if refused, ok := errors.AsType[*client.RefusedError](err); !ok || refused.Code != protocol.CodeNoQuorum ||
		!strings.Contains(refused.Text, "does not serve clients yet: no node leads") {
		t.Errorf("dial: %v", err)
	}
	stop()
	if err := <-ended; err != nil {
		t.Errorf("turn away: %v", err)
	}
	accepted := make(chan error, 1)
	go func() {
		c, err := l.Accept()
		if err == nil {
			err = c.Close()
		}
		accepted <- err
	}()
	c, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := <-accepted; err != nil {
		t.Errorf("accept afterwards: %v", err)
	}
}
