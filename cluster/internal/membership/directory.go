package membership

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/internal/transport"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// recheckDelay is the time between a change of members and the check of links. A node that was just removed gets the
// entry that says so.
const recheckDelay = time.Second

// Directory knows the other nodes: from raft's configuration, the replicated state, and what they say on their links.
type Directory struct {
	options  Options // Control is nil, because the directory is built before the links
	join     *JoinList
	promises *transport.Promises
	self     memberstate.Member // this node's own description
	changed  chan struct{}      // cap 1: a node has said something new

	mu         sync.Mutex
	hellos     map[string]memberstate.Member // Guarded by mu. The hellos of other nodes, by ID; without addresses.
	discovered reportedMembers               // Guarded by mu.
	lost       map[string]bool               // Guarded by mu. The nodes that last connected with a new, empty disk.

	versions map[string]format.ClusterVersion // Guarded by mu. The highest version that each node supports.
}

// NewDirectory makes a directory. self describes this node.
func NewDirectory(o Options, join *JoinList, promises *transport.Promises, self memberstate.Member) *Directory {
	return &Directory{options: o, join: join, promises: promises, self: self, changed: make(chan struct{}, 1),
		hellos: map[string]memberstate.Member{}, lost: map[string]bool{}, versions: map[string]format.ClusterVersion{}}
}

// CheckHello returns an error if a node may not have a link to this one (docs/internals/identity.md, rule 5).
// The node's name and disk must be in raft's newest configuration, or a member must have named them. While this node
// has no log, it also accepts the nodes of its join list. The rules for control links are looser; see below. CheckHello
// also records what the hello reveals, some of it even if the link is refused.
func (d *Directory) CheckHello(h *protocol.PeerHello) error {
	// An empty node that meets a node with data must never form a second cluster.
	servers := d.options.Node.Servers()
	if len(servers) == 0 && !peer.IsEmpty(h) {
		d.join.found.Store(&h.From)
	}

	// A retired disk, one that was removed or replaced, is refused only once it has left raft's configuration, because a
	// majority may need its vote until then. The promises remember retired disks that the state lacks right after a
	// restart.
	m, _ := d.options.View().Member(h.From)
	server, named := raftnode.Find(servers, h.From)
	disk := d.diskOf(server)
	retired := m.Retired(h.Disk) || slices.Contains(d.promises.Known().Retired, h.From+"/"+h.Disk)
	if disk != h.Disk && retired {
		return &peer.RefusedError{Code: protocol.CodeRemoved, Text: fmt.Sprintf(
			"disk %s of node %s was removed from the cluster, or replaced; the node needs an empty data directory", h.Disk,
			h.From)}
	}

	if err := d.checkProgram(h); err != nil {
		return err
	}

	// A known name with a new, empty disk is noted, so that the leader can replace it.
	member := named && (disk == "" || disk == h.Disk)
	if named {
		d.setLost(h.From, !member && peer.IsEmpty(h))
	}

	// A member must still have everything that it has acknowledged. The promises are this node's stored record of that.
	if member {
		if err := d.promises.Check(h); err != nil {
			return err
		}
	}

	// Some non-members get a control link, on which they can only ask for the status or ask to join.
	mayAsk := named || d.join.Contains(h.From) || d.options.AcceptNew && peer.IsEmpty(h)
	switch {
	case member, d.isDiscovered(h), len(servers) == 0 && d.join.Contains(h.From):
		d.recordHello(h)
		return nil
	case h.Purpose == protocol.PeerControl && mayAsk:
		return nil
	case named:
		return &raftnode.OtherDiskError{Node: h.From, Disk: h.Disk, Empty: peer.IsEmpty(h)}
	}

	return fmt.Errorf("node %s is not a member of the cluster", h.From)
}

// diskOf returns the disk that a server is known by, or "". raft's configuration comes first, because the state of a
// node that has just started is only as new as its last segment.
func (d *Directory) diskOf(s raft.Server) string {
	m, _ := d.options.View().Member(string(s.ID))
	disk := cmp.Or(raftnode.Disk(s.Address), m.Disk)
	if disk == "" && s.Suffrage == raft.Voter {
		return d.promises.Disk(string(s.ID))
	}
	return disk
}

// IsMember says whether raft's newest configuration has a node with this disk ("" = any), and whether it votes.
func (d *Directory) IsMember(node, disk string) (member, voter bool) {
	s, named := raftnode.Find(d.options.Node.Servers(), node)
	member = named && (disk == "" || cmp.Or(d.diskOf(s), disk) == disk)
	return member, member && s.Suffrage == raft.Voter
}

// setLost notes whether a member has come back with an empty disk.
func (d *Directory) setLost(node string, lost bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lost[node] = lost
}

// lostOf returns the servers that had an empty disk in place of theirs when they were last heard.
func (d *Directory) lostOf(servers []raft.Server) (nodes []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, s := range servers {
		if d.lost[string(s.ID)] {
			nodes = append(nodes, string(s.ID))
		}
	}
	return nodes
}

// Advice says what to do if so many disks are lost that no majority is left, or if this node is empty and another one
// is not. Otherwise it is "". A nil Directory is that of a single node.
func (d *Directory) Advice() string {
	if d == nil {
		return ""
	}

	voters := d.options.Node.Voters()
	if node := d.join.Found(); node != "" && d.join.Expect > 0 && len(voters) == 0 {
		return fmt.Sprintf("node %s has the data of a cluster, so this node does not create a new one; if it waits for "+
			"long, ask that node: waxwing cluster status. If no node has data any more, restart this one to begin anew", node)
	}

	lost := d.lostOf(voters)
	if len(lost) == 0 || len(voters)-len(lost) > len(voters)/2 {
		return ""
	}

	return fmt.Sprintf("%d of %d voters have lost their disks (%s), so nothing is replaced: the others may lack "+
		"acknowledged records. If the old disks exist, start the nodes with them. Otherwise stop the node with the "+
		"longest log, run 'waxwing cluster recover' on its data directory, start it, and add the others with 'waxwing "+
		"cluster join'",
		len(lost), len(voters), strings.Join(lost, ", "))
}

// recordHello stores a node's description of itself.
func (d *Directory) recordHello(h *protocol.PeerHello) {
	m := memberstate.Member{Node: h.From, Disk: h.Disk, Client: h.Client, Software: h.Software}
	if len(h.EncryptionKey) == len(m.EncryptionKey) {
		m.EncryptionKey = memberstate.EncryptionKey(h.EncryptionKey)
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
func (d *Directory) latest(node string) (memberstate.Member, bool) {
	if node == d.self.Node {
		return d.self, true
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	m, ok := d.hellos[node]
	return m, ok
}

// isDiscovered says whether another member has named a node with its disk.
func (d *Directory) isDiscovered(h *protocol.PeerHello) bool {
	return slices.ContainsFunc(d.reported(), func(n protocol.NodeAddress) bool {
		return n.Node == h.From && cmp.Or(n.Disk, h.Disk) == h.Disk
	})
}

// setDiscovered stores the members that another member has named.
func (d *Directory) setDiscovered(h reportedMembers) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.discovered = h
}

// candidates returns the other nodes that this one knows of and trusts. Discovery asks them for the members.
func (d *Directory) candidates() (list []peer.Node) {
	servers := raftnode.Nodes(d.options.Node.Servers())
	for _, n := range d.reported() {
		servers = append(servers, peer.Node{ID: n.Node, Address: n.Address})
	}
	for _, n := range slices.Concat(servers, d.join.Nodes) {
		if n.ID != d.self.Node && !slices.Contains(list, n) && d.Trusts(n.ID) {
			list = append(list, n)
		}
	}
	return list
}

// remember stores the cluster's ID and the retired disks, so that links can be checked right after a restart.
func (d *Directory) remember() {
	view := d.options.View()
	k := transport.Known{Applied: view.Applied(), Cluster: view.ClusterID()}
	for _, m := range view.Members() {
		for disk := range strings.FieldsSeq(m.Former + " " + m.Disk) {
			if m.Retired(disk) {
				k.Retired = append(k.Retired, m.Node+"/"+disk)
			}
		}
	}
	d.promises.Remember(k)
}

// RecheckLinks follows the state until ctx ends. It remembers each change at once, and after recheckDelay closes the
// links of nodes that are no members any more.
func (d *Directory) RecheckLinks(ctx context.Context, changed <-chan struct{}, links *peer.Links) {
	d.remember()
	links.Recheck()
	var due <-chan time.Time // nil = no check is waiting
	for {
		select {
		case <-changed:
			d.remember()
			if due == nil {
				due = time.After(recheckDelay)
			}
		case <-due:
			due = nil
			links.Recheck()
		case <-ctx.Done():
			return
		}
	}
}
