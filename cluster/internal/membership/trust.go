package membership

import (
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/protocol"
)

// reportedMembers is the list of members that another node has reported.
type reportedMembers struct {
	from    string
	last    uint64 // the end of that node's log
	members []protocol.NodeAddress
}

// Trusts reports whether another node may lead this node, stop it, or tell it who the members are
// (docs/internals/raft.md). Only voters are trusted, according to this node's log or to the report of a trusted
// node.
func (d *Directory) Trusts(node string) bool {
	servers := d.options.Node.Servers()
	if _, voter := d.IsMember(node, ""); voter {
		return true
	}

	heard := d.reported()
	if i := slices.IndexFunc(heard, func(n protocol.NodeAddress) bool { return n.Node == node }); i >= 0 {
		return heard[i].Voter
	}

	// A joining node cannot know the voters yet. Otherwise the join list vouches for nodes that the log does not name.
	return !d.isExcluded(node) && (d.isJoining() || d.join.Contains(node) && !raftnode.Contains(servers, node))
}

// MayAdminister says whether a node may ask the leader for more than its clients' work on data. It loses that right
// before it loses its vote.
func (d *Directory) MayAdminister(node string) bool {
	m, _ := d.options.View().Member(node)
	_, voter := d.IsMember(node, "")
	return voter && !m.Standby && !m.Removed
}

// MayDepose reports whether a node's higher term may make the leader step down. That is true of voters, and of nodes
// that will become voters: a new disk may raise its term while it replays an old configuration in which it is the only
// voter, and then cannot catch up until the others have adopted that term.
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

// reported returns the members that another node has reported. It returns nil once this node's own log is as new as the
// report, or if the reporting node is a standby or was removed.
func (d *Directory) reported() []protocol.NodeAddress {
	d.mu.Lock()
	h := d.discovered
	d.mu.Unlock()
	if h.from == "" || d.options.Node.Raft().CommitIndex() >= h.last || d.isExcluded(h.from) {
		return nil
	}
	return h.members
}
