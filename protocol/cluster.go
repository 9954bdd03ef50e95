package protocol

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
)

// Kinds of messages in this file.
const (
	KindClusterStatus  Kind = 96 // response: KindCluster
	KindCluster        Kind = 97
	KindMemberJoin     Kind = 98  // response: KindOK
	KindMemberRemove   Kind = 99  // response: KindOK
	KindLeaderTransfer Kind = 100 // response: KindOK
	KindClockAccept    Kind = 101 // response: KindOK
	KindNodeStatus     Kind = 116 // from a node, on a link of purpose control; response: KindNodeState
	KindNodeState      Kind = 117
	KindMemberChange   Kind = 118 // from a node, on a link of purpose control; response: KindOK
	KindReadIndex      Kind = 119 // from a node, on a link of purpose read; response: KindReadPoint
	KindReadPoint      Kind = 122
	KindNodeFull       Kind = 146 // from a node, on a link of purpose control; response: KindOK

	KindUpgradeFinalize Kind = 196 // response: KindOK
	KindMemberReplace   Kind = 199 // response: KindOK
)

var clusterKinds = []kindInfo{
	requestOf[ClusterStatus]("CLUSTER_STATUS"),
	answerOf[Cluster]("CLUSTER"),
	requestOf[MemberJoin]("MEMBER_JOIN"),
	requestOf[MemberRemove]("MEMBER_REMOVE"),
	requestOf[LeaderTransfer]("LEADER_TRANSFER"),
	requestOf[ClockAccept]("CLOCK_ACCEPT"),
	kindOf[NodeStatus]("NODE_STATUS"),
	answerOf[NodeState]("NODE_STATE"),
	kindOf[MemberChange]("MEMBER_CHANGE"),
	kindOf[ReadIndex]("READ_INDEX"),
	kindOf[ReadPoint]("READ_POINT"),
	kindOf[NodeFull]("NODE_FULL"),
	requestOf[UpgradeFinalize]("UPGRADE_FINALIZE"),
	requestOf[MemberReplace]("MEMBER_REPLACE"),
}

// ClusterStatus describes the cluster's nodes. It requires `observe`. The responding node waits at most 2 s for each of
// the others.
type ClusterStatus struct{}

func (*ClusterStatus) Kind() Kind { return KindClusterStatus }

// Cluster is the response to CLUSTER_STATUS: the cluster as one node sees it.
type Cluster struct {
	ID      string          `json:"cluster" doc:"The cluster ID. Empty if the cluster has none yet."`
	Node    string          `json:"node" doc:"The responding node."`
	Leader  string          `json:"leader" doc:"Empty if the responding node knows no leader."`
	Members []MemberInfo    `json:"members" doc:"Sorted by ID."`
	Removed []RemovedMember `json:"removed" doc:"Removed nodes, which can rejoin only with an empty disk."`
	Advice  string          `json:"advice" doc:"What to do if there is no leader or too many disks are lost."`

	Epoch      uint32   `json:"epoch" doc:"Increases with every recovery and restore."`
	Ancestor   string   `json:"ancestor" doc:"The cluster from which this one was recovered or restored."`
	ReplacedBy string   `json:"replaced_by" doc:"The cluster that has fenced this one."`
	Unfenced   []string `json:"unfenced" doc:"Replaced clusters that have not confirmed their fence."`

	Imports []ImportStatus `json:"imports,omitempty" doc:"Topics that are being restored."`

	NearLimits []string `json:"near_limits,omitempty" doc:"Human-readable descriptions of limits at 80% or more."`
}

func (*Cluster) Kind() Kind { return KindCluster }

// ImportStatus describes a topic that is being restored.
type ImportStatus struct {
	Topic    string    `json:"topic" doc:"The reserved name. Empty if the caller may not describe it."`
	By       string    `json:"by" doc:"The identity that is restoring the topic."`
	Progress time.Time `json:"progress,omitzero" doc:"The log time of the last step. The import is dropped a day later."`
	Offsets  uint64    `json:"offsets" doc:"Offsets restored so far, in all partitions."`
	Total    uint64    `json:"total" doc:"Offsets to restore in total."`
	Bytes    uint64    `json:"bytes" doc:"Bytes stored so far, on this node and in the bucket."`
}

// MemberRole is a node's role in the cluster.
type MemberRole string

// Roles.
const (
	MemberLeader   MemberRole = "leader"   // handles all writes
	MemberFollower MemberRole = "follower" // votes
	MemberLearner  MemberRole = "learner"  // does not vote yet, because it is catching up or has not started
	MemberStandby  MemberRole = "standby"  // receives all data and never votes
)

// MemberInfo describes a node. It combines the responding node's view with the node's own report.
type MemberInfo struct {
	ID      string     `json:"id"`
	Role    MemberRole `json:"role" enum:"leader,follower,learner,standby"`
	Voter   bool       `json:"voter" doc:"Whether the node votes."`
	Peer    string     `json:"peer" doc:"The HOST:PORT for other nodes."`
	Client  string     `json:"client" doc:"The HOST:PORT for clients. Empty if not known yet."`
	Disk    string     `json:"disk" doc:"The incarnation of the data directory. Empty if not known yet."`
	Changed time.Time  `json:"changed,omitzero" doc:"The log time of the last change to this entry."`
	Error   string     `json:"error" doc:"Why the node's own figures are missing. Empty if they are current."`
	NodeFigures
}

// MarshalJSON leaves out the figures of a node that did not answer, so that nobody takes their zeros for values.
func (m MemberInfo) MarshalJSON() ([]byte, error) {
	return marshal(&m, func(f *jsonField) bool { return m.Error != "" && f.embedded() })
}

// RemovedMember is a node that was removed from the cluster.
type RemovedMember struct {
	ID      string    `json:"id"`
	Removed time.Time `json:"removed,omitzero" doc:"The log time of the removal."`
}

// NodeFigures is a node's report about itself.
type NodeFigures struct {
	Leader    string `json:"leader" doc:"The leader that the node follows, or the node itself. Empty if there is none."`
	Term      uint64 `json:"term" doc:"The Raft term."`
	Applied   uint64 `json:"applied" doc:"The last Raft index that the node has applied."`
	Last      uint64 `json:"last" doc:"The last index in the node's Raft log."`
	Lag       uint64 `json:"lag" doc:"Entries that the most advanced node has and this node has not applied."`
	AppliedMs int64  `json:"applied_ms" doc:"The log time of the last applied entry, in Unix ms. 0 if there is none."`
	BehindMs  int64  `json:"behind_ms" doc:"The log time between that entry and the last one that any node has applied."`
	ContactMs int64  `json:"last_contact_ms" doc:"The time since the last leader contact. -1 if there was none."`
	Version   string `json:"version" doc:"The node's software version."`
	PID       int    `json:"pid"`

	CertUntil time.Time `json:"cert_not_after,omitzero" doc:"When the node's certificate expires."`

	CertSerial  string   `json:"cert_serial" doc:"The certificate's serial number, in lower-case hexadecimal."`
	CertIssuer  string   `json:"cert_issuer" doc:"The certificate's issuer, as an RFC 2253 name."`
	CertRoot    string   `json:"cert_root" doc:"The newest trusted root of the node's certificate."`
	IssuingCA   string   `json:"issuing_ca" doc:"The CA from which the node issues. Empty if it does not issue."`
	IssuerHosts []string `json:"issuer_hosts" doc:"The host names and addresses that the node certifies."`

	CAHosts      []string `json:"ca_hosts,omitempty" doc:"The hosts to which the issuing CA is constrained."`
	NeedsIssuer  bool     `json:"needs_issuer,omitempty" doc:"The node renews its certificate at other nodes."`
	RenewalError string   `json:"renewal_error,omitempty" doc:"Why the node's certificate will not be renewed."`
	ReloadError  string   `json:"reload_error,omitempty" doc:"Why the last reload failed."`

	PolicyWarning string `json:"policy_warning,omitempty" doc:"A warning that an edit to policy.file is not in effect."`
	LimitedGroups string `json:"limited_groups,omitempty" doc:"On the leader, the groups that a limit is throttling."`

	DiskFree     uint64 `json:"disk_free_bytes"`
	DiskTotal    uint64 `json:"disk_total_bytes"`
	DiskGuard    uint64 `json:"disk_guard_bytes" doc:"The free space below which the node rejects publishes."`
	ToFetch      uint64 `json:"to_fetch_segments" doc:"Segments that the node must fetch before it can follow the log."`
	ToFetchBytes uint64 `json:"to_fetch_bytes" doc:"The size of those segments."`
	Stuck        string `json:"stuck" doc:"Why the node cannot write, merge, erase or catch up. Empty if it can."`
	Erased       uint64 `json:"erased" doc:"Data deleted before this Raft index has been erased from the node's disk."`

	Keys []string `json:"keys,omitempty" doc:"The IDs of the node's encryption keys, the current one first."`

	ClockMs           int64 `json:"clock_ms" doc:"The node's wall clock, in Unix ms."`
	AheadMs           int64 `json:"clock_ahead_ms" doc:"The node's clock minus log time."`
	ClusterVersion    uint8 `json:"cluster_version" doc:"The cluster version, which determines the formats written."`
	ClusterVersionMax uint8 `json:"cluster_version_max" doc:"The highest cluster version that the node supports."`

	Archive *ArchiveStatus `json:"archive,omitempty" doc:"Reported by the leader, or by others if it does not archive."`

	ArchiveSettings string `json:"archive_settings,omitempty" doc:"Equal on nodes with the same archive settings."`

	Tier *TierStatus `json:"tier,omitempty" doc:"Absent if no topic is tiered and the bucket has no records."`

	BreakingLinks string `json:"breaking_links,omitempty" doc:"Which links to other nodes keep breaking, and why."`

	// It is the mean of the worst two seconds among the last ten or more, less 20 ms per MiB.
	AppendUs int64 `json:"append_us,omitempty" doc:"The recent worst Raft log write latency, in microseconds."`

	// Either that mean stayed at 100 ms or more, or such writes took 36 s of the last minute and have not been fast for
	// 5 s.
	SlowDisk bool `json:"slow_disk,omitempty" doc:"Raft log writes are persistently taking 100 ms or more."`

	Zone string `json:"zone,omitempty" doc:"The node's node.zone setting."`

	CRLProblems []string `json:"crl_problems,omitempty" doc:"Why a CA's revocations cannot reach the node."`

	OIDCProblems []string `json:"oidc_problems,omitempty" doc:"Why the node lacks an OIDC issuer's current keys."`

	OldCAMs int64 `json:"old_ca_ms,omitempty" doc:"How long unrecorded certificates of an older CA may remain in use."`

	LagMs int64 `json:"lag_ms,omitempty" doc:"How long the oldest unapplied committed entry has waited."`

	// It lists the ports and the settings that are not at their default. A withheld value is `null`.
	Settings []string `json:"settings,omitempty" doc:"Settings that all nodes should share, each as KEY: JSON."`

	NotReady string `json:"not_ready,omitempty" doc:"Why the node fails its readiness check. Empty if it passes."`
}

// NodeLagMax is the NodeFigures.LagMs from which a node counts as behind.
const NodeLagMax = 8 * time.Second

// TierStatus is the state of tiered storage, as one node sees it.
type TierStatus struct {
	Bytes        uint64 `json:"bytes" doc:"The size of the records that exist only in the bucket."`
	LocalBytes   uint64 `json:"local_bytes" doc:"The size of tiered topics on this node's disk."`
	BacklogBytes uint64 `json:"backlog_bytes" doc:"On the leader, the size of local records that are due to move."`
	Marker       string `json:"marker" doc:"The tiered storage ID, if this node found it in its bucket."`
	Error        string `json:"error" doc:"Why reading, offloading or sweeping is failing. Empty if none is."`

	Advice []string   `json:"advice" doc:"On the leader, why the objects of each other cluster are not cleaned up."`
	Losses []TierLoss `json:"losses" doc:"The first 100 record ranges that this node cannot read."`
}

// TierSummary is what all nodes report about tiered storage.
type TierSummary struct {
	TierStatus          // as Node reports it, but with the Losses of all nodes
	Node       string   // the leader, or else the first node that reports a tier
	HasBacklog bool     // BacklogBytes is known
	Errors     []string // the errors of all nodes, each with the ID of its node
}

// Tier combines the nodes' reports about tiered storage. It returns nil if no node reports one.
func (c *Cluster) Tier() *TierSummary {
	var s TierSummary
	var losses []TierLoss
	for _, m := range c.Members {
		// Prefer the leader's report, because only that has the backlog and the advice.
		if m.Tier != nil && (s.Node == "" || m.ID == c.Leader) {
			s.TierStatus = *m.Tier
			s.Node = m.ID
		}

		// Each node reads the bucket itself, so errors and losses are collected from all.
		if m.Tier != nil && m.Tier.Error != "" {
			s.Errors = append(s.Errors, "node "+m.ID+": "+m.Tier.Error)
			for _, loss := range m.Tier.Losses {
				if !slices.Contains(losses, loss) {
					losses = append(losses, loss)
				}
			}
		}
	}

	if s.Node == "" {
		return nil
	}

	s.Losses = losses

	// A leader with an error may not have measured its backlog, so its 0 means nothing.
	s.HasBacklog = s.Node == c.Leader && (s.BacklogBytes > 0 || s.Error == "")
	return &s
}

// ArchiveStatus reports what point-in-time recovery can restore from the archive. All times are log time.
type ArchiveStatus struct {
	Restorable     uint64    `json:"restorable" doc:"The Raft index of the newest restorable entry. 0 if there is none."`
	RestorableTime time.Time `json:"restorable_time,omitzero" doc:"The time of that entry."`
	AgeMs          int64     `json:"age_ms" doc:"The time since the archive was last complete. 0 while it is complete."`
	Uploaded       uint64    `json:"uploaded" doc:"The archive needs no further entries up to this Raft index."`
	Base           uint64    `json:"base" doc:"The Raft index of the newest base. 0 if there is none."`
	GapFrom        time.Time `json:"gap_from,omitzero" doc:"The start of the last period that cannot be restored."`
	GapTo          time.Time `json:"gap_to,omitzero" doc:"The end of that period. Absent until a base ends it."`
	Error          string    `json:"error" doc:"Why uploading or deleting is failing. Empty if neither is."`
}

// GapOpen reports whether a gap has begun and not ended.
func (s *ArchiveStatus) GapOpen() bool { return !s.GapFrom.IsZero() && s.GapTo.IsZero() }

// UpgradeWarning reports that an upgrade can be finalized, and how. It is empty unless every node that responds
// supports a higher cluster version than the current one.
func (c *Cluster) UpgradeWarning() string {
	var current uint8
	var supported []uint8
	for _, m := range c.Members {
		if m.Error == "" {
			current = max(current, m.ClusterVersion)
			supported = append(supported, m.ClusterVersionMax)
		}
	}

	// A node that has not applied its log yet reports version 0.
	if current == 0 || slices.Min(supported) <= current {
		return ""
	}

	next := format.ClusterVersion(slices.Min(supported))
	return fmt.Sprintf("the upgrade from cluster version %d to %d is not finalized, so its new features are "+
		"unavailable; once you no longer need to roll back, run: %s", current, next, next.FinalizeCommand())
}

// Archive returns the state of the archive, preferably as the leader reports it. It is nil if no node reports one.
func (c *Cluster) Archive() (s *ArchiveStatus) {
	for i := range c.Members {
		if m := &c.Members[i]; m.Archive != nil && (s == nil || m.ID == c.Leader) {
			s = m.Archive
		}
	}
	return s
}

// MemberJoin adds a node to the cluster or changes a member's address, and is idempotent. It requires `admin`. A new
// node votes once it has caught up, and a removed node needs an empty disk.
//
// The request fails with `limit` if the cluster has nine members. It fails with `conflict` in these cases:
//
//   - The address belongs to another member, or the node at that address would be refused, for example for its disk.
//   - The node is a standby, and `standby` is not set.
//   - With `standby`, no majority of the other voters is reachable, or the node is the last voter that issues
//     certificates.
type MemberJoin struct {
	Node    string `json:"node" max:"128"`    // The node ID.
	Address string `json:"address" max:"512"` // The HOST:PORT of the node's peer port.
	Standby bool   `json:"standby"`           // The node never votes. An existing member loses its vote.
	Force   bool   `json:"force,omitempty"`   // With `standby`, proceed even if no other voter issues certificates.
}

func (*MemberJoin) Kind() Kind { return KindMemberJoin }

func (m *MemberJoin) AuditDetail() (resource, detail string) {
	if m.Standby && m.Force {
		return m.Node, m.Address + " as a standby, forced"
	}
	if m.Standby {
		return m.Node, m.Address + " as a standby"
	}
	return m.Node, m.Address
}

// MemberRemove removes a node permanently, and is idempotent. It requires `admin`. The node's disk is refused from then
// on. The request fails with `not_found` for an unknown member. It fails with `conflict` if the leader cannot reach a
// majority of the remaining members, or if the node is the last reachable voter that issues certificates.
type MemberRemove struct {
	Node string `json:"node" max:"128"` // The node ID.

	// Proceed even if the cluster stops until enough nodes return, or no voter issues certificates. The last reachable
	// node is never removed.
	Force bool `json:"force"`
}

func (*MemberRemove) Kind() Kind { return KindMemberRemove }

func (m *MemberRemove) AuditDetail() (resource, detail string) {
	return m.Node, fmt.Sprintf("forced %v", m.Force)
}

// MemberReplace readmits a member that is running with an empty disk. It requires `admin`. The node votes once it has
// caught up, and until then the request is idempotent. It fails with `not_found` for an unknown member. It fails with
// `conflict` if the node does not respond with an empty disk, no majority is reachable without it, or another node is
// catching up.
type MemberReplace struct {
	Node string `json:"node" max:"128"` // The node ID.
}

func (*MemberReplace) Kind() Kind { return KindMemberReplace }

func (m *MemberReplace) AuditDetail() (resource, detail string) { return m.Node, "" }

// LeaderTransfer transfers leadership, and responds once the target leads. It requires `admin`. It fails with
// `not_found` for an unknown member, and with `conflict` if the target does not vote or does not take over in time.
type LeaderTransfer struct {
	Node string `json:"node" max:"128"` // The target's ID. Empty selects the member with the most complete log.
}

func (*LeaderTransfer) Kind() Kind { return KindLeaderTransfer }

func (m *LeaderTransfer) AuditDetail() (resource, detail string) {
	return cmp.Or(m.Node, "any node"), ""
}

// ClockAccept advances log time to the time that a majority of the voters' clocks have reached, however far ahead that
// is. It requires `admin`, and fails with `conflict` if the clocks are not ahead.
type ClockAccept struct{}

func (*ClockAccept) Kind() Kind { return KindClockAccept }

func (*ClockAccept) AuditDetail() (resource, detail string) { return "clock", "" }

// UpgradeFinalize raises the cluster version, and is idempotent. It requires `admin`. Nodes then write the new formats
// and refuse older releases. The request fails with `conflict` if a member does not support the version, a member other
// than a standby does not respond, or the cluster is already beyond the version.
type UpgradeFinalize struct {
	Version uint8 `json:"version"` // The new cluster version.
}

func (*UpgradeFinalize) Kind() Kind { return KindUpgradeFinalize }
func (m *UpgradeFinalize) AuditDetail() (resource, detail string) {
	return "cluster", fmt.Sprintf("version %d", m.Version)
}

// NodeStatus asks a node for its figures.
type NodeStatus struct {
	TimeMs int64 // the log time in Unix ms if the sender is the leader; otherwise 0
}

func (*NodeStatus) Kind() Kind               { return KindNodeStatus }
func (m *NodeStatus) fields(f *codec.Fields) { f.Int(&m.TimeMs) }

// NodeFull tells the leader whether a node has enough disk space for publishes.
type NodeFull struct {
	Full         bool   // free space is below the disk guard, and the node cannot free more
	Short        bool   // free space is close to the disk guard, or below it
	SegmentBytes int64  // the segment size that suits the node's disk
	Refused      uint64 // the index of the first entry for which the node has no room, or 0
}

func (*NodeFull) Kind() Kind { return KindNodeFull }
func (m *NodeFull) fields(f *codec.Fields) {
	f.Bool(&m.Full)
	f.Bool(&m.Short)
	f.Int(&m.SegmentBytes)
	codec.Uint(f, &m.Refused)
}

// NodeState answers NodeStatus.
type NodeState struct {
	Figures NodeFigures   `json:"figures"`
	Members []NodeAddress `json:"members"` // the nodes in the sender's newest raft configuration
}

func (*NodeState) Kind() Kind { return KindNodeState }

// NodeAddress is a node with the address of its peer port.
type NodeAddress struct {
	Node    string `json:"node"`
	Address string `json:"address"`
	Disk    string `json:"disk"` // the incarnation of its data folder; empty if it is not known yet
	Voter   bool   `json:"voter"`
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
	ActionReplace  MemberAction = 6 // see MemberReplace
	ActionStandby  MemberAction = 7 // see MemberJoin.Standby
)

// MemberChange asks the leader for a change that an administrator wants. The answer is OK.
type MemberChange struct {
	PolicyVer     uint64 // the policy version under which the sender authorized the change
	RevocationVer uint64
	Action        MemberAction
	Node          string
	Address       string
	Force         bool
	Version       uint8  // the new cluster version, for ActionFinalize
	By            string // the client's identity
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
	codec.Str(f, &m.By, identityBytes)
}

// ReadIndex asks the leader for its commit index. A node that has applied that index shows everything that was
// acknowledged before the request. The answer is ReadPoint.
type ReadIndex struct{}

func (*ReadIndex) Kind() Kind           { return KindReadIndex }
func (*ReadIndex) fields(*codec.Fields) {}

// ReadPoint answers ReadIndex. Its versions of the policy and the revocation list include every change that was
// acknowledged before the request was sent.
type ReadPoint struct {
	Applied       uint64 // the read index
	PolicyVer     uint64
	RevocationVer uint64
	TimeMs        int64 // the leader's log time, in Unix ms; 0 from a release that does not send it
}

func (*ReadPoint) Kind() Kind { return KindReadPoint }
func (m *ReadPoint) fields(f *codec.Fields) {
	codec.Uint(f, &m.Applied)
	codec.Uint(f, &m.PolicyVer)
	codec.Uint(f, &m.RevocationVer)
	if !f.Missing() {
		f.Int(&m.TimeMs)
	}
}
