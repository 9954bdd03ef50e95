package admin

import (
	"context"
	"time"

	"github.com/waxwing-mq/waxwing/client/internal/rpc"
	"github.com/waxwing-mq/waxwing/protocol"
)

// MemberRole is a node's role in the cluster.
//
// For its definition, see [protocol.MemberRole].
type MemberRole = protocol.MemberRole

// Roles.
const (
	MemberLeader   = protocol.MemberLeader
	MemberFollower = protocol.MemberFollower
	MemberLearner  = protocol.MemberLearner
	MemberStandby  = protocol.MemberStandby
)

// MemberInfo describes a node of the cluster. Its NodeFigures are zero if Error is set.
//
// For its fields, see [protocol.MemberInfo].
type MemberInfo = protocol.MemberInfo

// ClusterInfo is the cluster as one node sees it.
//
// For its fields, see [protocol.Cluster].
type ClusterInfo = protocol.Cluster

// Cluster shows and changes the nodes of the cluster. Get it from Client.Cluster.
type Cluster struct{ caller rpc.Caller }

// Cluster returns the part of the client for the nodes of the cluster.
func (c *Client) Cluster() *Cluster { return &Cluster{c.caller} }

// Status lists the nodes. It needs the permission "observe". With client.Options.WithoutQuorum a node responds even if
// there is no leader.
func (c *Cluster) Status(ctx context.Context) (ClusterInfo, error) {
	return rpc.Value(rpc.Call[*ClusterInfo](ctx, c.caller, "cluster status", "", rpc.Again, &protocol.ClusterStatus{}))
}

// changeTimeout bounds a change of members if ctx does not: the leader may have to transfer its leadership first.
const changeTimeout = 30 * time.Second

// Join adds a node to the cluster. address is the "host:port" of its peer port. The node votes once it has caught up; a
// node that was removed needs an empty data directory. If the node is a member already, Join changes its address.
//
// Join fails with client.ErrConflict if the node is a standby, or if it is running and the cluster would refuse it.
// Repeating the call is harmless. It needs the permission "admin".
func (c *Cluster) Join(ctx context.Context, node, address string) error {
	return c.change(ctx, "cluster join", node, rpc.Again, &protocol.MemberJoin{Node: node, Address: address})
}

// JoinStandby is Join for a node that gets all data and never votes, so that no acknowledgement waits for it. A member
// that votes loses its vote and keeps its data; that fails with client.ErrConflict unless a majority of the other
// voters is in contact. The node stays a standby until it is removed.
func (c *Cluster) JoinStandby(ctx context.Context, node, address string) error {
	return c.change(ctx, "cluster join", node, rpc.Again,
		&protocol.MemberJoin{Node: node, Address: address, Standby: true})
}

// ForceStandby is JoinStandby, but also takes the vote of the last voter that issues certificates.
func (c *Cluster) ForceStandby(ctx context.Context, node, address string) error {
	join := &protocol.MemberJoin{Node: node, Address: address, Standby: true, Force: true}
	return c.change(ctx, "cluster join", node, rpc.Again, join)
}

// RemoveOptions are the options of Cluster.Remove.
type RemoveOptions struct {
	Force bool // remove the node even if the cluster then stops until other nodes return, or no voter issues
}

// Remove removes a node from the cluster; its data directory is refused permanently. Repeating it is harmless. It needs
// the permission "admin".
func (c *Cluster) Remove(ctx context.Context, node string, o RemoveOptions) error {
	return c.change(ctx, "cluster remove", node, rpc.Again, &protocol.MemberRemove{Node: node, Force: o.Force})
}

// Replace admits a member again that has lost its disk and now runs with an empty data directory. The old directory is
// refused permanently. The node votes once it has caught up, and repeating the call until then is harmless.
//
// Replace fails with client.ErrConflict if the node does not respond with an empty directory, if no majority is in
// contact without it, or if another node is catching up. It needs the permission "admin".
func (c *Cluster) Replace(ctx context.Context, node string) error {
	return c.change(ctx, "cluster replace", node, rpc.Again, &protocol.MemberReplace{Node: node})
}

// TransferLeader transfers leadership to another node. If node is empty, the one with the most complete log is chosen.
// It needs the permission "admin".
func (c *Cluster) TransferLeader(ctx context.Context, node string) error {
	return c.change(ctx, "cluster transfer-leader", node, rpc.Once, &protocol.LeaderTransfer{Node: node})
}

// AcceptClock advances log time to the time of the nodes' clocks. That is needed after the whole cluster was stopped
// for more than 7 days. Check the clocks first: log time never goes back. It needs the permission "admin".
func (c *Cluster) AcceptClock(ctx context.Context) error {
	return c.change(ctx, "cluster accept-clock", "", rpc.Once, &protocol.ClockAccept{})
}

// FinalizeUpgrade raises the cluster version. From then on the nodes write its formats, and none can go back to an
// older program. It fails with client.ErrConflict unless every member responds and runs a program that knows the
// version; only a standby may be silent. Repeating it is harmless. It needs the permission "admin".
func (c *Cluster) FinalizeUpgrade(ctx context.Context, version uint8) error {
	return c.change(ctx, "cluster finalize-upgrade", "", rpc.Again, &protocol.UpgradeFinalize{Version: version})
}

func (c *Cluster) change(ctx context.Context, op, node string, r rpc.Repeat, request protocol.Message) error {
	ctx, cancel := rpc.WithDefaultTimeout(ctx, changeTimeout)
	defer cancel()
	return rpc.Change(ctx, c.caller, op, node, r, request)
}
