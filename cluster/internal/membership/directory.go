package membership

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/internal/transport"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// recheckDelay is the time between a change of members and the check of links. A node that was just removed gets the
// entry that says so.
const recheckDelay = time.Second

// Directory knows the other nodes: from raft's configuration, the replicated state, and what they say on their links.
type Directory struct {
	options  Options // without Control
	join     *JoinList
	promises *transport.Promises
	self     state.Member  // this node's own description
	changed  chan struct{} // cap 1: a node has said something new

	mu         sync.Mutex
	hellos     map[string]state.Member // Guarded by mu. The hellos of other nodes, by ID; without addresses.
	discovered []peer.Node             // Guarded by mu. Members that another member named.

	versions map[string]format.ClusterVersion // Guarded by mu. The highest that each node can work in.
}

// NewDirectory makes a directory. self describes this node.
func NewDirectory(o Options, join *JoinList, promises *transport.Promises, self state.Member) *Directory {
	return &Directory{options: o, join: join, promises: promises, self: self, changed: make(chan struct{}, 1),
		hellos: map[string]state.Member{}, versions: map[string]format.ClusterVersion{}}
}

// CheckHello says why a node may not have a link to this one, or nil (docs/design.md section 2, rule 5). The node must
// be in raft's newest configuration, or a member must have named it, and it must have the disk that it is known by. A
// removed node may keep its links as long as raft counts its vote. A node without a log accepts the nodes of its join
// list. Nodes of the join list may always ask who belongs to the cluster.
func (d *Directory) CheckHello(h *protocol.PeerHello) error {
	m, known := d.options.View().Member(h.From)
	servers := d.options.Node.Servers()
	switch {
	case known && m.Removed && !raftnode.Contains(servers, h.From):
		return fmt.Errorf("node %s was removed from the cluster; its id cannot be used again: join under a new one",
			h.From)
	case known && m.Disk != "" && m.Disk != h.Disk:
		return transport.OtherDiskError(h.From)
	}
	if err := d.checkProgram(h); err != nil {
		return err
	}
	if raftnode.Contains(servers, h.From) { // only servers have promised anything
		if err := d.promises.Check(h); err != nil {
			return err
		}
	}
	named := d.join.Contains(h.From) && (len(servers) == 0 || h.Purpose == protocol.PeerControl)
	if named || raftnode.Contains(servers, h.From) || d.isDiscovered(h.From) {
		d.note(h)
		return nil
	}
	return fmt.Errorf("node %s is no member of the cluster", h.From)
}

// note stores a node's description of itself.
func (d *Directory) note(h *protocol.PeerHello) {
	m := state.Member{Node: h.From, Disk: h.Disk, Client: h.Client, Software: h.Software}
	if len(h.EncryptionKey) == len(m.EncryptionKey) {
		m.EncryptionKey = state.EncryptionKey(h.EncryptionKey)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.versions[h.From] = format.ClusterVersion(h.VersionMax)
	if d.hellos[h.From] == m {
		return
	}
	d.hellos[h.From] = m
	tick.Wake(d.changed)
}

// latest returns the latest description that a node, or this one, gave of itself.
func (d *Directory) latest(node string) (state.Member, bool) {
	if node == d.self.Node {
		return d.self, true
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	m, ok := d.hellos[node]
	return m, ok
}

// isDiscovered says whether another member has named a node.
func (d *Directory) isDiscovered(node string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.ContainsFunc(d.discovered, func(n peer.Node) bool { return n.ID == node })
}

// setDiscovered stores the members that another member has named.
func (d *Directory) setDiscovered(list []protocol.NodeAddress) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.discovered = nil
	for _, n := range list {
		d.discovered = append(d.discovered, peer.Node{ID: n.Node, Address: n.Address})
	}
}

// candidates returns the other nodes that this one has heard of.
func (d *Directory) candidates() (list []peer.Node) {
	servers := raftnode.Nodes(d.options.Node.Servers())
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, n := range slices.Concat(servers, d.discovered, d.join.Nodes) {
		if n.ID != d.self.Node && !slices.Contains(list, n) {
			list = append(list, n)
		}
	}
	return list
}

// RecheckLinks refuses removed nodes in TLS, and closes the links of nodes that are no members any more, after each
// change of the state until ctx ends.
func (d *Directory) RecheckLinks(ctx context.Context, changed <-chan struct{}, links *peer.Links,
	id *identity.Source) {
	for {
		id.SetRemoved(d.removed())
		links.Recheck()
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
		if !tick.Pause(ctx, recheckDelay) {
			return
		}
	}
}

// removed returns the nodes that were removed and that raft's configuration does not name any more.
func (d *Directory) removed() (list []string) {
	servers := d.options.Node.Servers()
	for _, m := range d.options.View().Members() {
		if m.Removed && !raftnode.Contains(servers, m.Node) {
			list = append(list, m.Node)
		}
	}
	return list
}
