package admin

import (
	"context"
	"slices"

	"github.com/waxwing-mq/waxwing/client/internal/rpc"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Connection is a client's connection to a node.
//
// For its fields, see [protocol.ClientInfo].
type Connection = protocol.ClientInfo

// Clients lists the client connections of all nodes. It also returns the nodes that did not respond, whose connections
// are missing. It needs the permission "observe".
func (c *Cluster) Clients(ctx context.Context) (list []Connection, silent []string, err error) {
	// The first request goes to the connected node, whose response names the others. Each response may add requests.
	for todo := []protocol.ClientList{{}}; len(todo) > 0; todo = todo[1:] {
		page, err := rpc.Call[*protocol.Clients](ctx, c.caller, "list clients", "", rpc.Again, &todo[0])
		if err != nil {
			return nil, nil, err
		}
		if page.Silent {
			silent = append(silent, page.Node)
		}
		if page.Next != 0 {
			todo = append(todo, protocol.ClientList{Node: page.Node, From: page.Next})
		}

		if todo[0].Node == "" {
			for _, node := range page.Others {
				todo = append(todo, protocol.ClientList{Node: node})
			}
		}
		list = append(list, page.Clients...)
	}
	return list, silent, nil
}

// IdentityTraffic is what an identity publishes and reads, over all nodes and protocols.
//
// For its fields, see [protocol.IdentityTraffic].
type IdentityTraffic = protocol.IdentityTraffic

// Traffic lists the identities that are connected or have had traffic, sorted by identity. It also returns the nodes
// that did not respond, whose share is missing. It needs the permission "observe".
func (c *Cluster) Traffic(ctx context.Context) (list []IdentityTraffic, silent []string, err error) {
	for from := ""; ; from = list[len(list)-1].Identity {
		page, err := rpc.Call[*protocol.Traffic](ctx, c.caller, "list traffic", "", rpc.Again,
			&protocol.TrafficList{From: from})
		if err != nil {
			return nil, nil, err
		}

		list = append(list, page.Identities...)
		silent = append(silent, page.Silent...)
		if !page.More || len(page.Identities) == 0 {
			slices.Sort(silent)
			return list, slices.Compact(silent), nil
		}
	}
}
