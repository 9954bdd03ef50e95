package cluster

import (
	"context"
	"slices"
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

// ServeLinks registers h for links with purpose p that other nodes open from now on. h owns a link until it returns.
func (r *Replica) ServeLinks(p protocol.PeerPurpose, h func(*peer.Conn)) {
	r.brokerLinks.mu.Lock()
	defer r.brokerLinks.mu.Unlock()
	if r.brokerLinks.handlers == nil {
		r.brokerLinks.handlers = map[protocol.PeerPurpose]func(*peer.Conn){}
	}
	r.brokerLinks.handlers[p] = h
}

// serve passes a link to the handler for its purpose. If there is none yet, the link ends and the other node retries.
func (b *brokerLinks) serve(c *peer.Conn) {
	b.mu.Lock()
	h := b.handlers[c.Key().Purpose]
	b.mu.Unlock()
	if h != nil {
		h(c)
	}
}

// OpenLink opens a link of a purpose to another node.
func (r *Replica) OpenLink(ctx context.Context, to Node, p protocol.PeerPurpose) (*peer.Conn, error) {
	return r.network.links.Dial(ctx, to.ID, to.Address, peer.Key{Group: peer.GroupName, Purpose: p})
}

// OtherNodes are the other nodes that raft knows; a single node has none.
func (r *Replica) OtherNodes() []Node {
	if r.network.links == nil {
		return nil
	}
	return raftnode.Nodes(raftnode.Without(r.node.Servers(), r.options.NodeID))
}

// Voters are the IDs of the nodes that vote.
func (r *Replica) Voters() (ids []string) {
	for _, s := range r.node.Servers() {
		if s.Suffrage == raft.Voter {
			ids = append(ids, string(s.ID))
		}
	}
	return ids
}

// IsRevoked reports whether another node is revoked; see identity.Source.NodeRevoked. Clients check no revocations, so
// they must not be sent there.
func (r *Replica) IsRevoked(node string) bool {
	return node != r.options.NodeID && r.network.links != nil && r.options.Peers.Identity.NodeRevoked(node)
}

// IsTrusted reports whether clients may be sent to a node; see identity.Source.NodeTrusted.
func (r *Replica) IsTrusted(node string) bool {
	return node == r.options.NodeID || r.network.links == nil || r.options.Peers.Identity.NodeTrusted(node)
}

// ClientAddresses returns the addresses that clients should learn: those of the trusted voters, sorted. A fenced
// cluster has none, and neither has a node without peers.
func (r *Replica) ClientAddresses() (addresses []string) {
	if r.SingleNode() || r.Fenced() != nil {
		return nil
	}

	view := r.View()
	for _, id := range r.Voters() {
		m, _ := view.Member(id)
		if m.Client != "" && !m.Removed && r.IsTrusted(id) {
			addresses = append(addresses, m.Client)
		}
	}

	slices.Sort(addresses)
	addresses = slices.Compact(addresses) // Nodes behind a load balancer may share one.
	return addresses[:min(len(addresses), protocol.MemberAddressesMax)]
}
