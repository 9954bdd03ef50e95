package protocol

import (
	"cmp"
	"fmt"

	"github.com/waxwing-mq/waxwing/internal/codec"
)

// Kinds of messages in this file. A comment names the answer.
const (
	KindClusterStatus  Kind = 96 // (KindCluster)
	KindCluster        Kind = 97
	KindMemberJoin     Kind = 98  // (KindOK)
	KindMemberRemove   Kind = 99  // (KindOK)
	KindLeaderTransfer Kind = 100 // (KindOK)
	KindClockAccept    Kind = 101 // (KindOK)
	KindNodeStatus     Kind = 116 // node, on a link of purpose control (KindNodeState)
	KindNodeState      Kind = 117
	KindMemberChange   Kind = 118 // node, on a link of purpose control (KindOK)
	KindReadIndex      Kind = 119 // node, on a link of purpose read (KindReadPoint)
	KindReadPoint      Kind = 122
	KindNodeFull       Kind = 146 // node, on a link of purpose control (KindOK)

	KindUpgradeFinalize Kind = 196 // (KindOK)
)

var clusterKinds = []kindInfo{
	kindOf[ClusterStatus]("CLUSTER_STATUS"),
	kindOf[Cluster]("CLUSTER"),
	kindOf[MemberJoin]("MEMBER_JOIN"),
	kindOf[MemberRemove]("MEMBER_REMOVE"),
	kindOf[LeaderTransfer]("LEADER_TRANSFER"),
	kindOf[ClockAccept]("CLOCK_ACCEPT"),
	kindOf[NodeStatus]("NODE_STATUS"),
	kindOf[NodeState]("NODE_STATE"),
	kindOf[MemberChange]("MEMBER_CHANGE"),
	kindOf[ReadIndex]("READ_INDEX"),
	kindOf[ReadPoint]("READ_POINT"),
	kindOf[NodeFull]("NODE_FULL"),
	kindOf[UpgradeFinalize]("UPGRADE_FINALIZE"),
}

// membersMax is the most members of one message, removed ones included.
const membersMax = 1_000 // removed ones included

// ClusterStatus asks for the nodes of the cluster. The answering node waits at most 2 s for the figures of the others.
type ClusterStatus struct{}

func (*ClusterStatus) Kind() Kind           { return KindClusterStatus }
func (*ClusterStatus) fields(*codec.Fields) {}

// Cluster answers ClusterStatus.
type Cluster struct {
	Cluster string // id; "" = it has none yet
	Node    string // that answers
	Leader  string // "" = the answering node knows of none
	Members []MemberInfo
}

func (*Cluster) Kind() Kind { return KindCluster }
func (m *Cluster) fields(f *codec.Fields) {
	codec.Str(f, &m.Cluster, nameBytes)
	codec.Str(f, &m.Node, nameBytes)
	codec.Str(f, &m.Leader, nameBytes)
	codec.Structs(f, &m.Members, membersMax, (*MemberInfo).fields)
}

// MemberRole is a node's role in the cluster.
type MemberRole uint8

// Roles.
const (
	MemberLeader   MemberRole = 1
	MemberFollower MemberRole = 2 // it votes
	MemberLearner  MemberRole = 3 // it does not vote yet, or it is not even there yet
	MemberRemoved  MemberRole = 4 // its id is never used again
)

// MemberInfo describes a node.
type MemberInfo struct {
	Node      string
	Role      MemberRole
	Voter     bool   // its vote counts
	Peer      string // HOST:PORT for other nodes
	Client    string // HOST:PORT for clients
	Disk      string // incarnation of its data folder; "" = not known yet
	ChangedMs int64  // log time of the last change, unix ms; 0 = never
	Error     string // why the figures are missing; "" = they are current
	Figures   NodeFigures
}

func (i *MemberInfo) fields(f *codec.Fields) {
	codec.Str(f, &i.Node, nameBytes)
	codec.Uint(f, &i.Role)
	f.Bool(&i.Voter)
	codec.Str(f, &i.Peer, addressBytes)
	codec.Str(f, &i.Client, addressBytes)
	codec.Str(f, &i.Disk, nameBytes)
	f.Int(&i.ChangedMs)
	f.Text(&i.Error, textBytes)
	f.Struct(i.Figures.fields)
}

// NodeFigures is what a node reports about itself.
type NodeFigures struct {
	Leader      string // the leader that it follows, or itself; "" = none
	Term        uint64
	Applied     uint64 // raft index
	Last        uint64 // last index of its raft log
	Lag         uint64 // entries that it is behind the most advanced node; the node that answers a client sets it
	ContactMs   int64  // since the last contact with the leader; -1 = there was none
	Software    string
	PID         uint64
	CertUntilMs int64 // when its certificate expires, unix ms
	DiskFree    uint64
	DiskTotal   uint64
	DiskGuard   uint64 // with less free space the node does not take publishes
	ToFetch     uint64 // segments to fetch from other nodes before it can follow the log
	ToFetchSize uint64 // their bytes
	ClockMs     int64  // its wall clock, unix ms
	AheadMs     int64  // its clock minus log time; the node that asked sets it
	Version     uint8  // the cluster version as far as it has applied the log
	VersionMax  uint8  // the highest cluster version that its program can work in
}

func (r *NodeFigures) fields(f *codec.Fields) {
	codec.Str(f, &r.Leader, nameBytes)
	codec.Uint(f, &r.Term)
	codec.Uint(f, &r.Applied)
	codec.Uint(f, &r.Last)
	codec.Uint(f, &r.Lag)
	f.Int(&r.ContactMs)
	f.Text(&r.Software, nameBytes)
	codec.Uint(f, &r.PID)
	f.Int(&r.CertUntilMs)
	codec.Uint(f, &r.DiskFree)
	codec.Uint(f, &r.DiskTotal)
	codec.Uint(f, &r.DiskGuard)
	codec.Uint(f, &r.ToFetch)
	codec.Uint(f, &r.ToFetchSize)
	f.Int(&r.ClockMs)
	f.Int(&r.AheadMs)
	codec.Uint(f, &r.Version)
	codec.Uint(f, &r.VersionMax)
}

// MemberJoin adds a node to the cluster, or changes the address of a member. A new node votes once it has caught up.
// Repeating it changes nothing.
type MemberJoin struct {
	Node    string
	Address string // HOST:PORT of its peer port
}

func (*MemberJoin) Kind() Kind { return KindMemberJoin }
func (m *MemberJoin) fields(f *codec.Fields) {
	codec.Str(f, &m.Node, nameBytes)
	codec.Str(f, &m.Address, addressBytes)
}

func (m *MemberJoin) AuditDetail() (resource, detail string) { return m.Node, m.Address }

// MemberRemove removes a node from the cluster permanently. Repeating it changes nothing.
type MemberRemove struct {
	Node  string
	Force bool // even if the cluster then stops until others are back
}

func (*MemberRemove) Kind() Kind { return KindMemberRemove }
func (m *MemberRemove) fields(f *codec.Fields) {
	codec.Str(f, &m.Node, nameBytes)
	f.Bool(&m.Force)
}

func (m *MemberRemove) AuditDetail() (resource, detail string) {
	return m.Node, fmt.Sprintf("forced %v", m.Force)
}

// LeaderTransfer transfers leadership to another node.
type LeaderTransfer struct {
	Node string // "" = the node with the most complete log
}

func (*LeaderTransfer) Kind() Kind               { return KindLeaderTransfer }
func (m *LeaderTransfer) fields(f *codec.Fields) { codec.Str(f, &m.Node, nameBytes) }

func (m *LeaderTransfer) AuditDetail() (resource, detail string) {
	return cmp.Or(m.Node, "any node"), ""
}

// ClockAccept advances log time to the time of the nodes' clocks, however far they are ahead.
type ClockAccept struct{}

func (*ClockAccept) Kind() Kind           { return KindClockAccept }
func (*ClockAccept) fields(*codec.Fields) {}

func (*ClockAccept) AuditDetail() (resource, detail string) { return "clock", "" }

// UpgradeFinalize raises the cluster version: the nodes write its formats, and older programs are refused. Repeating it
// changes nothing.
type UpgradeFinalize struct{ Version uint8 }

func (*UpgradeFinalize) Kind() Kind               { return KindUpgradeFinalize }
func (m *UpgradeFinalize) fields(f *codec.Fields) { codec.Uint(f, &m.Version) }
func (m *UpgradeFinalize) AuditDetail() (resource, detail string) {
	return "cluster", fmt.Sprintf("version %d", m.Version)
}

// NodeStatus asks a node for its figures.
type NodeStatus struct {
	TimeMs int64 // log time, if the leader asks, unix ms; 0 = none
}

func (*NodeStatus) Kind() Kind               { return KindNodeStatus }
func (m *NodeStatus) fields(f *codec.Fields) { f.Int(&m.TimeMs) }

// NodeFull tells the leader whether a node has enough disk space for publishes.
type NodeFull struct {
	Full bool // its disk is below its guard
}

func (*NodeFull) Kind() Kind               { return KindNodeFull }
func (m *NodeFull) fields(f *codec.Fields) { f.Bool(&m.Full) }

// NodeState answers NodeStatus.
type NodeState struct {
	Figures NodeFigures
	Members []NodeAddress // of raft's newest configuration there
}

func (*NodeState) Kind() Kind { return KindNodeState }
func (m *NodeState) fields(f *codec.Fields) {
	f.Struct(m.Figures.fields)
	codec.Structs(f, &m.Members, membersMax, (*NodeAddress).fields)
}

// NodeAddress is a node with the address of its peer port.
type NodeAddress struct {
	Node    string
	Address string
}

func (a *NodeAddress) fields(f *codec.Fields) {
	codec.Str(f, &a.Node, nameBytes)
	codec.Str(f, &a.Address, addressBytes)
}

// MemberAction is what a MemberChange is about.
type MemberAction uint8

// Actions.
const (
	ActionJoin     MemberAction = 1
	ActionRemove   MemberAction = 2
	ActionTransfer MemberAction = 3
	ActionClock    MemberAction = 4 // see ClockAccept
	ActionFinalize MemberAction = 5 // see UpgradeFinalize
)

// MemberChange asks the leader for a change that an administrator wants. (KindOK)
type MemberChange struct {
	PolicyVer     uint64 // under which it was allowed
	RevocationVer uint64
	Action        MemberAction
	Node          string
	Address       string
	Force         bool
	Version       uint8 // of ActionFinalize
}

func (*MemberChange) Kind() Kind { return KindMemberChange }
func (m *MemberChange) fields(f *codec.Fields) {
	codec.Uint(f, &m.PolicyVer)
	codec.Uint(f, &m.RevocationVer)
	codec.Uint(f, &m.Action)
	codec.Str(f, &m.Node, nameBytes)
	codec.Str(f, &m.Address, addressBytes)
	f.Bool(&m.Force)
	codec.Uint(f, &m.Version)
}

// ReadIndex asks the leader for its commit index. A node that has applied that index shows everything that was
// acknowledged before the request. (KindReadPoint)
type ReadIndex struct{}

func (*ReadIndex) Kind() Kind           { return KindReadIndex }
func (*ReadIndex) fields(*codec.Fields) {}

// ReadPoint answers ReadIndex. When the request was sent, nobody had been told of newer versions than these.
type ReadPoint struct {
	Applied       uint64 // the read index
	PolicyVer     uint64
	RevocationVer uint64
}

func (*ReadPoint) Kind() Kind { return KindReadPoint }
func (m *ReadPoint) fields(f *codec.Fields) {
	codec.Uint(f, &m.Applied)
	codec.Uint(f, &m.PolicyVer)
	codec.Uint(f, &m.RevocationVer)
}
