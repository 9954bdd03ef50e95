package membership

import (
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/protocol"
)

// hearsay is the members as another node has named them.
type hearsay struct {
	from    string
	last    uint64 // the end of that node's log
	members []protocol.NodeAddress
}

// Believes says whether the word of another node counts here: whether it may lead this node, stop it, or tell it who
// the members are (docs/decisions/0690). That takes a vote, by this node's log or by the word of a node that it
// believes. The join list speaks only for nodes of which the log says nothing.
func (d *Directory) Believes(node string) bool {
	servers := d.options.Node.Servers()
	if _, voter := d.IsMember(node, ""); voter {
		return true
	}
	heard := d.heard()
	if i := slices.IndexFunc(heard, func(n protocol.NodeAddress) bool { return n.Node == node }); i >= 0 {
		return heard[i].Voter
	}
	return !d.isExcluded(node) && (d.isJoining() || d.join.Contains(node) && !raftnode.Contains(servers, node))
}

// MayAdminister says whether a node may ask the leader for more than its clients' work on data. It loses that right
// before it loses its vote.
func (d *Directory) MayAdminister(node string) bool {
	m, _ := d.options.View().Member(node)
	_, voter := d.IsMember(node, "")
	return voter && !m.Standby && !m.Removed
}

// MayDepose says whether a node's higher term counts with the leader: that of a voter, or of a node that is to become
// one. A new disk raises its term while it replays a configuration in which it votes alone, and catches up only after
// the others have followed.
func (d *Directory) MayDepose(node string) bool {
	m, _ := d.options.View().Member(node)
	member, voter := d.IsMember(node, "")
	return voter || member && !m.Standby && !m.Removed
}

// isJoining says whether this node has yet to get its vote. Its log may then be so old that it names no living voter.
func (d *Directory) isJoining() bool {
	_, voter := d.IsMember(d.self.Node, d.self.Disk)
	return !voter && !d.options.View().IsStandby(d.self.Node)
}

// isExcluded says whether the log has a node as a standby or as removed. A joining node replays old removals, which may
// have been followed by a new join.
func (d *Directory) isExcluded(node string) bool {
	m, _ := d.options.View().Member(node)
	if m.Standby || d.isJoining() {
		return m.Standby
	}
	isItsDisk := func(s string) bool { return strings.HasPrefix(s, node+"/") }
	retired := slices.ContainsFunc(d.promises.Known().Retired, isItsDisk)
	return m.Removed || retired && !raftnode.Contains(d.options.Node.Servers(), node)
}

// heard returns the members that another node has named, until this node's own log says as much.
func (d *Directory) heard() []protocol.NodeAddress {
	d.mu.Lock()
	h := d.discovered
	d.mu.Unlock()
	if h.from == "" || d.options.Node.Raft().CommitIndex() >= h.last || d.isExcluded(h.from) {
		return nil
	}
	return h.members
}
