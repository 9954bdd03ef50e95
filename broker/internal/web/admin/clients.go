package admin

import (
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/mux"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/protocol"
)

func clientCalls() []api.Call {
	return []api.Call{
		jsonCall(listClients, api.Call{Name: "listClients", Method: "GET", Keeps: apierror.KeepsMemory, Path: "/v1/clients",
			Right:   "observe",
			Summary: "List the client connections of all nodes, and the traffic of each identity",
			Params:  []api.Param{pageParam}}),
	}
}

type clientPage struct {
	page[protocol.ClientInfo]
	Traffic []protocol.IdentityTraffic `json:"traffic,omitempty" doc:"Starts on the page that contains the last items."`
	Silent  []string                   `json:"silent_nodes,omitempty" doc:"Nodes that did not respond, and are omitted."`
}

// clientPosition is the payload of a page token. If Identity is empty, the page begins among the connections. Otherwise
// it begins in the traffic list, after that identity.
type clientPosition struct {
	protocol.ClientList
	Identity string
}

// listClients pages through two lists in turn: the connections, and then the traffic of each identity. The traffic
// begins on the page that has the last connections.
func listClients(r *api.Request) (p clientPage, err error) {
	var at clientPosition
	if _, err := readPage(r, &at); err != nil {
		return p, err
	}

	p.Items = []protocol.ClientInfo{} // an empty list in JSON, not null
	if at.Identity == "" {
		if p, err = listConnections(r, at.ClientList); err != nil || p.Next != "" {
			return p, err
		}
	}

	a, err := mux.Call[*protocol.Traffic](r.Context(), r.Session, &protocol.TrafficList{From: at.Identity})
	if err != nil {
		return p, err
	}

	p.Traffic = a.Identities
	silent := append(p.Silent, a.Silent...)
	p.Silent = slices.Compact(slices.Sorted(slices.Values(silent)))
	if a.More {
		p.Next = token(r, pageKind(r), clientPosition{Identity: p.Traffic[len(p.Traffic)-1].Identity})
	}
	return p, nil
}

// listConnections returns one page of connections, from the position in m on. It asks the nodes in the order of their
// ids, so that any node can continue the list.
func listConnections(r *api.Request, m protocol.ClientList) (p clientPage, err error) {
	// This request only fetches the ids of the nodes. It starts beyond the last connection, so it lists none.
	self, err := mux.Call[*protocol.Clients](r.Context(), r.Session, &protocol.ClientList{From: math.MaxInt64})
	if err != nil {
		return p, err
	}

	p.Items = []protocol.ClientInfo{}
	for _, node := range slices.Sorted(slices.Values(append(self.Others, self.Node))) {
		if node < m.Node {
			continue // an earlier page has listed this node
		}
		if node > m.Node {
			m = protocol.ClientList{Node: node}
		}

		a, err := mux.Call[*protocol.Clients](r.Context(), r.Session, &m)
		if err != nil {
			return p, err
		}
		if a.Silent {
			p.Silent = append(p.Silent, a.Node)
		}

		p.Items = append(p.Items, a.Clients...)
		if a.Next != 0 { // the node has more connections than fit into one answer
			p.Next = token(r, pageKind(r), protocol.ClientList{Node: node, From: a.Next})
			break
		}
	}

	return p, nil
}
