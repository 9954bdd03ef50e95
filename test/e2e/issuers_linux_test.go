package e2e

import (
	"errors"
	"fmt"
	"os"
	"syscall"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
)

// TestIssuersAtReload removes a CA's permission for a client from the configuration of a running broker. SIGHUP then
// closes the client's connection, and it cannot reconnect.
func TestIssuersAtReload(t *testing.T) {
	s := newBrokerProcess(t)
	book := &logBuffer{wrote: make(chan struct{}, 1)}
	s.Log = book
	s.start()
	s.dial("orders")
	conf, err := os.ReadFile(s.path("n1.yaml"))
	if err != nil {
		t.Fatal(err)
	}

	s.write("n1.yaml", fmt.Appendf(conf,
		"identity: {issuers: [{spki: %x, identities: [\"spiffe://%s/broker/*\"]}]}\n",
		identity.SPKIHash(s.Authority.Issuer()), siteTrustDomain))
	if err := s.process().Signal(syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}

	book.await(t, `"connection ended"`)
	refused, ok := errors.AsType[*client.RefusedError](second(s.tryDial("orders")))
	if !ok || refused.Code != protocol.CodeIdentity {
		t.Errorf("a new connection: %v", refused)
	}
}

func second(_ *client.Client, err error) error { return err }
