package brokertest

import (
	"context"
	"net"
	"strings"

	"github.com/waxwing-mq/waxwing/broker/node"
)

// PeerPort turns the ID of a node in memory into an address with a port, which a join needs; see IgnorePeerPort.
const PeerPort = ":7421"

// IgnorePeerPort is an Options.Change with which nodes in memory also reach each other at addresses with PeerPort.
func IgnorePeerPort(o *node.Options) {
	dial := o.Peers.Dial
	o.Peers.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		return dial(ctx, network, strings.TrimSuffix(address, PeerPort))
	}
}
