package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/logtime"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Lister lists the members with their current figures.
type Lister struct {
	options Options
	clock   *logtime.Clock
	sync    *logtime.Synchronizer
	figures func() protocol.NodeFigures // returns this node's own figures
}

// NewLister makes a lister.
func NewLister(o Options, c *logtime.Clock, s *logtime.Synchronizer,
	figures func() protocol.NodeFigures) *Lister {
	return &Lister{options: o, clock: c, sync: s, figures: figures}
}

// List returns all nodes that this one knows, by ID, with their current figures. It asks all nodes at the same time. A
// node that does not answer within 2 s has no figures.
func (l *Lister) List(ctx context.Context) *protocol.Cluster {
	c := &protocol.Cluster{ID: l.options.View().ClusterID(), Node: l.options.Node.ID()}
	c.Members, c.Removed = allMembers(l.options.Node.Servers(), l.options.View())
	c.Leader = l.options.Node.Leader().Get().ID

	var requests sync.WaitGroup
	for i := range c.Members {
		requests.Go(func() { l.fill(ctx, &c.Members[i]) })
	}
	requests.Wait()

	if c.Leader == "" && l.options.Node.Appends().Latency().IsSlow() {
		// This node needs many seconds to store a new term, and learns only then who has won.
		c.Leader = leaderAmong(c.Members)
	}

	// Lag is measured against the node that is furthest ahead, so that it can be shown without a leader.
	end, endMs := uint64(0), int64(0)
	for i := range c.Members {
		end = max(end, c.Members[i].Last, c.Members[i].Applied)
		endMs = max(endMs, c.Members[i].AppliedMs)
	}

	for i := range c.Members {
		m := &c.Members[i]
		if m.ID == c.Leader {
			m.Role = protocol.MemberLeader
		}
		if l.clock.NowMs() == 0 { // there is nothing to compare with yet
			m.AheadMs = 0
		}
		if m.Error == "" {
			m.Lag = end - m.Applied
		}

		// A standby cannot depose the leader. If its term is higher, it stays behind until the next election
		// (docs/internals/raft.md).
		if term := l.options.Node.Leader().Get().Term; !m.Voter && term > 0 && m.Term > term && m.Leader == "" {
			m.Stuck = fmt.Sprintf("it is in term %d, and refuses the leader of term %d; run 'waxwing cluster "+
				"transfer-leader', which begins the next term, or replace its disk", m.Term, term)
		}
		if m.AppliedMs > 0 {
			m.BehindMs = endMs - m.AppliedMs
		}
	}

	if c.Leader == "" {
		c.Advice = adviceWithoutLeader(c.Members)
	}
	return c
}

// leaderAmong returns the member that says that it leads, or "".
func leaderAmong(members []protocol.MemberInfo) string {
	for _, m := range members {
		if m.Leader == m.ID {
			return m.ID
		}
	}
	return ""
}

// adviceWithoutLeader says why a node knows no leader, as far as the answers of the members show, and what to do.
func adviceWithoutLeader(members []protocol.MemberInfo) string {
	var silent []string
	voters := 0
	for _, m := range members {
		if m.Leader != "" {
			return fmt.Sprintf("node %s has the leader %s; if this lasts, check that the leader reaches the peer port of "+
				"this node, and that this node is a member", m.ID, m.Leader)
		}
		if m.Voter {
			voters++
		}
		if m.Voter && m.Error != "" {
			silent = append(silent, m.ID)
		}
	}

	if answer := voters - len(silent); answer <= voters/2 && len(silent) > 0 {
		return fmt.Sprintf("%d of %d voters respond, and %d are needed; start %s, or check the network to their peer "+
			"ports. Only if their disks are lost, see 'waxwing cluster recover --help'", answer, voters, voters/2+1,
			strings.Join(silent, ", "))
	}

	return "a majority responds, so an election may be running; if this lasts, check that the voters reach each " +
		"other's peer ports, and read their logs"
}

// fill asks a member for its figures and stores them in m. If that fails, m.Error says why.
func (l *Lister) fill(ctx context.Context, m *protocol.MemberInfo) {
	if m.ID == l.options.Node.ID() {
		m.NodeFigures = l.figures()
		m.AheadMs = l.sync.OwnAheadMs()
		return
	}

	if l.options.Control == nil {
		m.Error = "no response: this node runs without cluster.join"
		return
	}

	// A node with another disk or cluster has answered, so those errors must not read "no answer".
	s, err := l.options.Control.State(ctx, raftnode.DiskAddress(m.ID, m.Disk, m.Peer))
	if _, other := errors.AsType[*raftnode.OtherDiskError](err); other {
		m.Error = err.Error()
		return
	}

	if refused, ok := errors.AsType[*peer.RefusedError](err); ok && refused.Code == protocol.CodeWrongCluster &&
		m.Role == protocol.MemberStandby {
		m.Error = fmt.Sprintf("it belongs to another cluster; after a failover to it, stop this one: %v", err)
		return
	}

	if err != nil {
		m.Error, _, _ = strings.Cut("no response: "+err.Error(), "\n") // later lines are about closing the link
		return
	}
	m.NodeFigures = s.Figures
}

// allMembers merges the nodes of the replicated state and of raft's configuration, sorted by ID. The two differ while a
// change is in progress, and while the state catches up after a start.
func allMembers(servers []raft.Server, view *state.View) (list []protocol.MemberInfo,
	removed []protocol.RemovedMember) {
	for _, m := range view.Members() {
		if m.Removed {
			removed = append(removed, protocol.RemovedMember{ID: m.Node, Removed: codec.TimeOf(m.AtMs)})
			continue
		}

		role := protocol.MemberLearner
		if m.Standby {
			role = protocol.MemberStandby
		}

		list = append(list, protocol.MemberInfo{ID: m.Node, Role: role, Peer: m.Peer, Client: m.Client,
			Disk: m.Disk, Changed: codec.TimeOf(m.AtMs)})
	}

	// raft's configuration is what is in effect, so it decides the address, the disk and the vote.
	for _, s := range servers {
		if m, _ := view.Member(string(s.ID)); isLeaving(&m, s) {
			continue
		}

		at := slices.IndexFunc(list, func(i protocol.MemberInfo) bool { return i.ID == string(s.ID) })
		if at < 0 {
			// The state does not know this server yet, or only knows that an earlier disk of its name was removed.
			removed = slices.DeleteFunc(removed, func(r protocol.RemovedMember) bool { return r.ID == string(s.ID) })
			at = len(list)
			list = append(list, protocol.MemberInfo{ID: string(s.ID), Role: protocol.MemberLearner})
		}

		m := &list[at]
		if _, address, err := raftnode.SplitAddress(s.Address); err == nil {
			m.Peer = address
		}

		m.Disk = cmp.Or(raftnode.Disk(s.Address), m.Disk)
		if s.Suffrage == raft.Voter {
			m.Role = protocol.MemberFollower
			m.Voter = true
		}
	}

	slices.SortFunc(list, func(a, b protocol.MemberInfo) int { return strings.Compare(a.ID, b.ID) })
	return list, removed
}

// isLeaving says whether a server is to leave raft's configuration: the state has removed or replaced it. The state of
// a node that has just started may still have the tombstone of an earlier disk.
func isLeaving(m *memberstate.Member, s raft.Server) bool {
	disk := raftnode.Disk(s.Address)
	return m.Retired(disk) || m.Removed && (disk == "" || m.Disk == "")
}
