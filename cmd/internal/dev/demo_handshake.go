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
	d.injectFault("handshake")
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

	shown := map[bool]string{}
	for i := range c.Trace.Messages {
		m := &c.Trace.Messages[i]
		from := "broker "
		if m.FromClient {
			from = "service"
		}

		d.tell("%s: %-20s %5d bytes", from, m.Name, m.Size)
		for _, f := range m.Fields {
			if f.Name == "names" && shown[m.FromClient] == "" {
				shown[m.FromClient] = f.Value
				d.tell("         of %s", f.Value)
			}
		}
	}

	for fromClient, id := range map[bool]string{true: "client/orders", false: "broker/" + demoNode} {
		if id = "spiffe://" + demoTrustDomain + "/" + id; !strings.Contains(shown[fromClient], id) {
			return fmt.Errorf("the certificate is of %q, want %s", shown[fromClient], id)
		}
	}

	d.tell("look at it closely: waxwing handshake")
	d.show("handshake", "%s, %d messages, both certificates checked", c.Trace.Version, len(c.Trace.Messages))
	return nil
}
