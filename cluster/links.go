package cluster

import (
	"context"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/protocol"
)

// The broker talks to other nodes over links of its own purposes. This package only hands such a link to its handler.

// brokerPurposes are the purposes of links that the broker serves.
var brokerPurposes = []protocol.PeerPurpose{protocol.PeerGroup, protocol.PeerRequest, protocol.PeerFence}

// brokerLinks holds the handlers of links that the broker serves.
type brokerLinks struct {
	mu       sync.Mutex
	handlers map[protocol.PeerPurpose]func(*peer.Conn) // Guarded by mu.
}

// ServeLinks has h serve the links of a purpose that other nodes open from now on. h owns a link until it returns.
func (g *Replica) ServeLinks(p protocol.PeerPurpose, h func(*peer.Conn)) {
	g.brokerLinks.mu.Lock()
	defer g.brokerLinks.mu.Unlock()
	if g.brokerLinks.handlers == nil {
		g.brokerLinks.handlers = map[protocol.PeerPurpose]func(*peer.Conn){}
	}
	g.brokerLinks.handlers[p] = h
}

// serve serves a link of such a purpose. Before there is a handler it ends the link, and the other node tries again.
func (b *brokerLinks) serve(c *peer.Conn) {
	b.mu.Lock()
	h := b.handlers[c.Key().Purpose]
	b.mu.Unlock()
	if h != nil {
		h(c)
	}
}

// OpenLink opens a link of a purpose to another node.
func (g *Replica) OpenLink(ctx context.Context, to Node, p protocol.PeerPurpose) (*peer.Conn, error) {
	return g.network.links.Dial(ctx, to.ID, to.Address, peer.Key{Group: peer.GroupName, Purpose: p})
}

// OtherNodes are the other nodes that raft knows; a single node has none.
func (g *Replica) OtherNodes() []Node {
	if g.network.links == nil {
		return nil
	}
	return raftnode.Nodes(raftnode.Without(g.node.Servers(), g.options.NodeID))
}

// Voters are the IDs of the nodes that vote.
func (g *Replica) Voters() (ids []string) {
	for _, s := range g.node.Servers() {
		if s.Suffrage == raft.Voter {
			ids = append(ids, string(s.ID))
		}
	}
	return ids
}
