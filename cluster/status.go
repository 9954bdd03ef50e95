package cluster

import (
	"context"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/protocol"
)

// handleControl answers a request of another node (package control). Only members may ask for more than the status.
func (r *Replica) handleControl(ctx context.Context, h *protocol.PeerHello, m protocol.Message) protocol.Message {
	from := h.From
	if member, _ := r.network.directory.IsMember(from, h.Disk); !member && m.Kind() != protocol.KindNodeStatus {
		return r.changer.OnNonMember(ctx, h, m)
	}

	switch m := m.(type) {
	case *protocol.NodeStatus:
		r.timeSync.OnLeaderTime(from, m.TimeMs)
		return &protocol.NodeState{Figures: r.nodeFigures(), Members: addresses(r.node.Servers())}
	case *protocol.NodeFull:
		// A standby's full disk is ignored. To free it, the leader would trim the log early and slow publishers down.
		if r.View().IsStandby(from) {
			m.Full = false
			m.Short = false
			m.Refused = 0
		}
		return r.network.health.OnNodeFull(from, m)
	case *protocol.TierFind:
		if err := r.records.Find(ctx, m.Names); err != nil {
			return &protocol.Error{Code: protocol.CodeNotFound, Text: err.Error()}
		}
		return &protocol.OK{}
	case *protocol.MemberChange:
		if !r.network.directory.MayAdminister(from) {
			return &protocol.Error{Code: protocol.CodeNotLeader, Text: propose.NoVote(from)}
		}
		return r.changer.OnMemberChange(ctx, m)
	}

	return nil
}

func addresses(servers []raft.Server) (list []protocol.NodeAddress) {
	for _, s := range servers {
		if node, address, err := raftnode.SplitAddress(s.Address); err == nil {
			list = append(list, protocol.NodeAddress{Node: node, Address: address, Disk: raftnode.Disk(s.Address),
				Voter: s.Suffrage == raft.Voter})
		}
	}
	return list
}

// NodeInfo describes the running program to other nodes.
type NodeInfo struct {
	Software  string
	PID       int
	Zone      string
	CertUntil time.Time // when its certificate expires

	// As in protocol.NodeFigures.
	CertSerial, CertIssuer, CertRoot, IssuingCA string
	IssuerHosts, CAHosts                        []string
	NeedsIssuer                                 bool
	RenewalError, ReloadError, PolicyWarning    string
	LimitedGroups, NotReady                     string
	OldCAInUse                                  time.Duration
	CRLProblems, OIDCProblems, Settings         []string
}

// nodeFigures returns what this node reports about itself to other nodes and to `waxwing cluster status`.
func (r *Replica) nodeFigures() protocol.NodeFigures {
	status := r.Status()
	space := r.options.Log.Space()
	f := protocol.NodeFigures{Leader: status.Leader, Term: status.Term, Applied: status.Applied, Last: status.Last,
		ContactMs: -1, DiskFree: space.Free, DiskTotal: space.Total, DiskGuard: space.Guard,
		ClockMs: r.options.WallClock().UnixMilli(), AppliedMs: r.View().TimeMs()}

	f.ClusterVersion = uint8(r.View().ClusterVersion())
	f.ClusterVersionMax = r.options.Peers.latest()
	f.ToFetch, f.ToFetchBytes, _ = r.installer.Missing()
	f.Erased, _, _ = r.eraser.Status()
	for _, id := range r.options.Log.Keys().IDs() {
		f.Keys = append(f.Keys, id.String())
	}

	latency := r.node.Appends().Latency()
	f.AppendUs = latency.Worst.Microseconds()
	f.SlowDisk = latency.SlowWrite() > 0
	f.LagMs = r.reads.Lag().Milliseconds()

	f.Archive = r.archiver.Status()
	f.ArchiveSettings = r.archiver.SettingsID()
	f.Tier = r.TierStatus()
	if r.network.links != nil {
		f.BreakingLinks = r.network.links.Breaking()
	}

	// There is room for only one problem. One that blocks the node now comes first.
	if status.Stuck != nil {
		f.Stuck = status.Stuck.Error()
	} else if status.AwaitsVersion {
		f.Stuck = ErrFirstVersion.Error()
	} else if _, removed := r.oldKeys(); len(removed) > 0 {
		f.Stuck = "it still needs the encryption key " + removed[0] + "; put it back before a restart"
	} else if err := r.options.Log.Scrubber.CheckSegments(); err != nil {
		f.Stuck, _, _ = strings.Cut(err.Error(), "\n")
	}

	// ContactMs stays -1 if this node has never heard from a leader.
	switch last := r.node.Raft().LastContact(); {
	case status.Leader == status.Node:
		f.ContactMs = 0
	case !last.IsZero():
		f.ContactMs = time.Since(last).Milliseconds()
	}

	if r.options.NodeInfo != nil {
		facts := r.options.NodeInfo()
		f.Version = facts.Software
		f.PID = facts.PID
		f.Zone = facts.Zone
		f.CertUntil = facts.CertUntil
		f.CertSerial = facts.CertSerial
		f.CertIssuer = facts.CertIssuer
		f.CertRoot = facts.CertRoot
		f.IssuingCA = facts.IssuingCA
		f.IssuerHosts = facts.IssuerHosts
		f.CAHosts = facts.CAHosts
		f.NeedsIssuer = facts.NeedsIssuer
		f.RenewalError = facts.RenewalError
		f.ReloadError = facts.ReloadError
		f.PolicyWarning = facts.PolicyWarning
		f.LimitedGroups = facts.LimitedGroups
		f.NotReady = facts.NotReady
		f.CRLProblems = facts.CRLProblems
		f.OIDCProblems = facts.OIDCProblems
		f.OldCAMs = facts.OldCAInUse.Milliseconds()
		f.Settings = facts.Settings
	}

	return f
}

// Status is the state of a replica.
type Status struct {
	Group   string
	Node    string
	Leader  string
	Term    uint64
	Applied uint64
	First   uint64 // first index of the raft log
	Last    uint64 // last index of the raft log
	Ready   bool
	Stuck   error // why this node cannot write, merge, erase or catch up; nil = it can

	AwaitsVersion bool // the node is not ready because of ErrFirstVersion
}

// Status returns the current state of the replica.
func (r *Replica) Status() Status {
	leader, _ := r.Leader()
	first, _ := r.log.FirstIndex()

	// raft counts an entry only after it has passed it on, and by then the client may have its answer. The state machine
	// alone would miss the entries that raft keeps to itself.
	applied := max(r.node.Raft().AppliedIndex(), r.fsm.applied())

	s := Status{First: first, Group: peer.GroupName, Node: r.options.NodeID, Leader: leader,
		Term: r.node.Raft().CurrentTerm(), Applied: applied, Last: r.node.Raft().LastIndex(), Stuck: r.stuck()}
	select {
	case <-r.ready:
		s.Ready = true
	default:
		s.AwaitsVersion = r.awaitsVersion.Load()
	}
	return s
}
