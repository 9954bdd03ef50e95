package client

import (
	"context"
	"fmt"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
)

// MemberRole is a node's role in the cluster.
type MemberRole string

// Roles.
const (
	MemberLeader   MemberRole = "leader"
	MemberFollower MemberRole = "follower" // it votes
	MemberLearner  MemberRole = "learner"  // it does not vote yet
	MemberRemoved  MemberRole = "removed"  // its id is never used again
)

// MemberInfo describes a node of the cluster: what the node that was asked knows, and what the node itself reports.
type MemberInfo struct {
	ID      string
	Role    MemberRole
	Voter   bool
	Peer    string    // HOST:PORT for other nodes
	Client  string    // HOST:PORT for clients; "" = not known yet
	Disk    string    // incarnation of its data folder; "" = not known yet
	Changed time.Time // log time of the last change of these; zero = never

	Error string // why the figures below are missing; "" = they are current

	Leader    string // the leader that it follows, or itself; "" = none
	Term      uint64
	Applied   uint64        // raft index
	Last      uint64        // last index of its raft log
	Lag       uint64        // entries that the furthest node has and this one has not applied
	Contact   time.Duration // since the last contact with the leader; below 0 = there was none
	Version   string        // of its program
	PID       int
	CertUntil time.Time // when its certificate expires
	DiskFree  uint64    // bytes
	DiskTotal uint64
	DiskGuard uint64 // with less free space the node does not take publishes

	ToFetch      int    // segments to fetch from other nodes before it can follow the log
	ToFetchBytes uint64 // their size

	ClockAhead time.Duration // its clock minus log time

	ClusterVersion    uint8 // decides which formats it writes
	ClusterVersionMax uint8 // the highest that its program can work in
}

// ClusterInfo is the cluster as one node sees it.
type ClusterInfo struct {
	ID      string
	Node    string       // the node that answered
	Leader  string       // "" = that node knows of none
	Members []MemberInfo // by id; removed ones included
}

// Cluster shows and changes the nodes of the cluster. Get it from Client.Cluster.
type Cluster struct{ c *Client }

// Cluster returns the part of the client for the nodes of the cluster.
func (c *Client) Cluster() *Cluster { return &Cluster{c} }

// Status lists the nodes. It needs the right "observe". With Options.WithoutQuorum a node answers even if there is no
// leader.
func (m *Cluster) Status(ctx context.Context) (ClusterInfo, error) {
	answer, err := call[*protocol.Cluster](ctx, m.c, "cluster status", "", again, &protocol.ClusterStatus{})
	if err != nil {
		return ClusterInfo{}, err
	}
	info := ClusterInfo{ID: answer.Cluster, Node: answer.Node, Leader: answer.Leader}
	for i := range answer.Members {
		info.Members = append(info.Members, memberInfo(&answer.Members[i]))
	}
	return info, nil
}

// changeTimeout bounds a change of members if ctx does not: the leader may have to transfer its leadership first.
const changeTimeout = 30 * time.Second

// Join adds a node to the cluster. The node votes once it has caught up. For a member it changes the address. Repeating
// it is harmless. It needs the right "admin".
func (m *Cluster) Join(ctx context.Context, node, address string) error {
	return m.change(ctx, "cluster join", node, again, &protocol.MemberJoin{Node: node, Address: address})
}

// Remove removes a node from the cluster permanently; its id cannot be used again. Repeating it is harmless. With force
// it removes the node even if the cluster then stops until other nodes return. It needs the right "admin".
func (m *Cluster) Remove(ctx context.Context, node string, force bool) error {
	return m.change(ctx, "cluster remove", node, again, &protocol.MemberRemove{Node: node, Force: force})
}

// TransferLeader transfers leadership to another node; "" is the node with the most complete log. It needs the right
// "admin".
func (m *Cluster) TransferLeader(ctx context.Context, node string) error {
	return m.change(ctx, "cluster transfer-leader", node, once, &protocol.LeaderTransfer{Node: node})
}

// AcceptClock advances log time to the time of the nodes' clocks. That is needed after the whole cluster was stopped
// for more than 7 days. Check the clocks first: log time never goes back. It needs the right "admin".
func (m *Cluster) AcceptClock(ctx context.Context) error {
	return m.change(ctx, "cluster accept-clock", "", once, &protocol.ClockAccept{})
}

// FinalizeUpgrade raises the cluster version. From then on the nodes write its formats, and none can go back to an
// older program. It fails with ErrConflict unless every member answers and runs a program that knows the version.
// Repeating it is harmless. It needs the right "admin".
func (m *Cluster) FinalizeUpgrade(ctx context.Context, version uint8) error {
	return m.change(ctx, "cluster finalize-upgrade", "", again, &protocol.UpgradeFinalize{Version: version})
}

func (m *Cluster) change(ctx context.Context, op, node string, r repeat, request protocol.Message) error {
	ctx, cancel := withDefaultTimeout(ctx, changeTimeout)
	defer cancel()
	return m.c.change(ctx, op, node, r, request)
}

// memberRoles maps the protocol's roles to their names.
var memberRoles = map[protocol.MemberRole]MemberRole{
	protocol.MemberLeader: MemberLeader, protocol.MemberFollower: MemberFollower, protocol.MemberLearner: MemberLearner,
	protocol.MemberRemoved: MemberRemoved,
}

func memberInfo(m *protocol.MemberInfo) MemberInfo {
	role, ok := memberRoles[m.Role]
	if !ok {
		role = MemberRole(fmt.Sprintf("role %d", m.Role))
	}
	f := &m.Figures
	return MemberInfo{ID: m.Node, Role: role, Voter: m.Voter, Peer: m.Peer, Client: m.Client, Disk: m.Disk,
		Changed: when(m.ChangedMs), Error: m.Error,
		Leader: f.Leader, Term: f.Term, Applied: f.Applied, Last: f.Last, Lag: f.Lag,
		Contact: time.Duration(min(f.ContactMs, 1<<40)) * time.Millisecond,
		Version: f.Software, PID: int(f.PID), CertUntil: when(f.CertUntilMs), DiskFree: f.DiskFree,
		DiskTotal: f.DiskTotal, DiskGuard: f.DiskGuard, ClusterVersion: f.Version, ClusterVersionMax: f.VersionMax,
		ToFetch: int(f.ToFetch), ToFetchBytes: f.ToFetchSize, ClockAhead: time.Duration(f.AheadMs) * time.Millisecond}
}
