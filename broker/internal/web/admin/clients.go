package admin

import (
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/mux"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/protocol"
)

func clientCalls() []api.Call {
	return []api.Call{
		jsonCall(listClients, api.Call{Name: "listClients", Method: "GET", Path: "/v1/clients", Right: "observe",
			Summary: "List the client connections of all nodes", Params: []api.Param{pageParam}}),
	}
}

type clientPage struct {
	page[protocol.ClientInfo]
	Silent []string `json:"silent_nodes,omitempty" doc:"Nodes that did not answer. Their clients are missing."`
}

// listClients asks the nodes in the order of their ids, so that any node can continue the list.
func listClients(r *api.Request) (p clientPage, err error) {
	var m protocol.ClientList
	if _, err := readPage(r, &m); err != nil {
		return p, err
	}
	self, err := mux.Call[*protocol.Clients](r.Context(), r.Session, &protocol.ClientList{From: math.MaxInt64})
	if err != nil {
		return p, err
	}
	p.Items = []protocol.ClientInfo{}
	for _, node := range slices.Sorted(slices.Values(append(self.Others, self.Node))) {
		if node < m.Node {
			continue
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
		if p.Items = append(p.Items, a.Clients...); a.Next != 0 {
			p.Next = token(r, pageKind(r), protocol.ClientList{Node: node, From: a.Next})
			break
		}
	}
	return p, nil
}
