package dev

import (
	"context"
	"fmt"
	"net"
	"strings"

	"github.com/waxwing-mq/waxwing/cmd/internal/tlstrace"
	"github.com/waxwing-mq/waxwing/identity"
)

// traceHandshake connects as the orders service, and shows each message of the TLS handshake as it was on the wire.
func (d *Demo) traceHandshake(ctx context.Context) error {
	d.injectFault("handshake") // does nothing outside tests
	source, err := identity.OpenClient(identity.ClientOptions{CertFile: d.File("orders.crt"),
		KeyFile: d.File("orders.key"), CAFile: d.File("roots.crt")})
	if err != nil {
		return err
	}

	address := d.broker.Ready.Client
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return err
	}

	host, _, _ := net.SplitHostPort(address)
	c, err := tlstrace.Handshake(ctx, conn, source.Config(host))
	if err != nil {
		return err
	}

	// namesBySide has the names in the certificate of the client (true) and of the broker (false). Only the first
	// certificate of each chain counts; the rest are CAs.
	namesBySide := map[bool]string{}
	for i := range c.Trace.Messages {
		m := &c.Trace.Messages[i]
		from := "broker "
		if m.FromClient {
			from = "service"
		}

		d.tell("%s: %-20s %5d bytes", from, m.Name, m.Size)
		for _, f := range m.Fields {
			if f.Name == "names" && namesBySide[m.FromClient] == "" {
				namesBySide[m.FromClient] = f.Value
				d.tell("         of %s", f.Value)
			}
		}
	}

	// Check that each side has shown the expected identity.
	for fromClient, id := range map[bool]string{true: "client/orders", false: "broker/" + demoNode} {
		if id = "spiffe://" + demoTrustDomain + "/" + id; !strings.Contains(namesBySide[fromClient], id) {
			return fmt.Errorf("the certificate is of %q, want %s", namesBySide[fromClient], id)
		}
	}

	d.tell("look at it closely: waxwing handshake")
	d.addToSummary("handshake", "%s, %d messages, both certificates checked", c.Trace.Version, len(c.Trace.Messages))
	return nil
}
