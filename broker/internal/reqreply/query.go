package reqreply

import (
	"context"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/protocol"
)

// queryTimeout is how long another node may take to answer a question about its clients.
const queryTimeout = 2 * time.Second

// linkTo returns the link to another node, or nil if there is none or it is congested.
func (rt *Router) linkTo(node string) *peer.Link {
	rt.mu.Lock()
	var link *peer.Link
	if requester := rt.peers[node]; requester != nil {
		link = requester.link
	}
	rt.mu.Unlock()

	if link == nil || link.QueuedBytes() >= nodeLinkBytes {
		return nil
	}
	return link
}

// query asks another node about its clients. It returns nil if the node does not answer.
func (rt *Router) query(ctx context.Context, node string, m protocol.Message) protocol.Message {
	link := rt.linkTo(node)
	if link == nil {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	answer, err := link.Call(ctx, m)
	if err != nil {
		return nil
	}
	return answer
}

// ListClients answers with a page of the connections of this node or of another one.
func (c *Client) ListClients(_ uint64, m *protocol.ClientList) (protocol.Message, *apierror.Error) {
	if n := c.router.node; m.Node == "" || m.Node == n.ID {
		return n.Clients(m.From), nil
	}
	if page, ok := c.router.query(c.caller.Context(), m.Node, m).(*protocol.Clients); ok {
		return page, nil
	}
	return &protocol.Clients{Node: m.Node, Silent: true}, nil
}

// clients answers ListClients of another node, unless too much is waiting to be sent there.
func (r *peerResponder) clients(m *protocol.ClientList) *protocol.Clients {
	if r.link.QueuedBytes() >= nodeLinkBytes/2 {
		return &protocol.Clients{Node: m.Node, Silent: true}
	}
	return r.router.node.Clients(m.From)
}

// lostAfter is how long a node may have no link before it counts as lost. It is longer than a node needs to open its
// links after a start.
const lostAfter = 3 * time.Second

// Lost reports whether this node has had no link to another one for lostAfter.
func (rt *Router) Lost(node string) bool {
	rt.mu.Lock()
	defer rt.mu.Unlock()
	requester := rt.peers[node]
	return requester != nil && requester.link == nil && time.Since(requester.unlinkedAt) >= lostAfter
}
