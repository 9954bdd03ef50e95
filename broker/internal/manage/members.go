package manage

import (
	"errors"
	"fmt"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
)

// ClusterStatus returns the nodes and the state that each of them reports.
func ClusterStatus(c *session.Caller, _ *protocol.ClusterStatus) (protocol.Message, *apierror.Error) {
	status := c.Node.Replica.Members(c.Context())
	status.Imports = importStatuses(c)
	status.NearLimits = nearLimits(c.Node.Uses())

	return status, nil
}

// nearRatio is the use of a limit from which the status names it, as the alert WaxwingLimitNear does.
const nearRatio = 0.8

func nearLimits(uses []apply.Use) (list []string) {
	for _, use := range uses {
		if use.Ratio() >= nearRatio {
			list = append(list, fmt.Sprintf("%s (%d %%)", use.Limit, int(100*use.Ratio())))
		}
	}

	return list
}

// AddMember adds a node to the cluster, or changes its address.
func AddMember(c *session.Caller, m *protocol.MemberJoin) (protocol.Message, *apierror.Error) {
	if err := identity.CheckNode(m.Node); err != nil {
		return nil, apierror.Invalid("%q is not a valid node ID: %v", session.Printable(m.Node), err)
	}
	action := protocol.ActionJoin
	if m.Standby {
		action = protocol.ActionStandby
	}
	return changeMembers(c, &protocol.MemberChange{Action: action, Node: m.Node, Address: m.Address, Force: m.Force})
}

// RemoveMember removes a node, and refuses its disk for ever.
func RemoveMember(c *session.Caller, m *protocol.MemberRemove) (protocol.Message, *apierror.Error) {
	return changeMembers(c, &protocol.MemberChange{Action: protocol.ActionRemove, Node: m.Node, Force: m.Force})
}

// ReplaceMember accepts the empty disk of a member in place of its old one.
func ReplaceMember(c *session.Caller, m *protocol.MemberReplace) (protocol.Message, *apierror.Error) {
	return changeMembers(c, &protocol.MemberChange{Action: protocol.ActionReplace, Node: m.Node})
}

// TransferLeadership makes another node the leader.
func TransferLeadership(c *session.Caller, m *protocol.LeaderTransfer) (protocol.Message, *apierror.Error) {
	return changeMembers(c, &protocol.MemberChange{Action: protocol.ActionTransfer, Node: m.Node})
}

// AcceptClock moves log time to the time of the nodes' clocks.
func AcceptClock(c *session.Caller, _ *protocol.ClockAccept) (protocol.Message, *apierror.Error) {
	return changeMembers(c, &protocol.MemberChange{Action: protocol.ActionClock})
}

// FinalizeUpgrade raises the cluster version.
func FinalizeUpgrade(c *session.Caller, m *protocol.UpgradeFinalize) (protocol.Message, *apierror.Error) {
	return changeMembers(c, &protocol.MemberChange{Action: protocol.ActionFinalize, Version: m.Version})
}

// changeMembers forwards a change to the leader.
func changeMembers(c *session.Caller, m *protocol.MemberChange) (protocol.Message, *apierror.Error) {
	m.By = string(c.Peer.Principal)
	index, err := c.Node.Replica.ChangeMembers(c.Context(), c.Node.Authority.Version(), m)
	if refused, ok := errors.AsType[*cluster.ChangeError](err); ok {
		return nil, apierror.Rejected(refused.Code, refused.Text)
	}
	if err != nil {
		c.Node.Authority.Sync() // this node may have used an old policy
		return nil, apierror.From(c.Node.Logger, err)
	}

	c.Node.Logger.Info("cluster changed", "action", actions[m.Action], "node", session.Printable(m.Node), "address",
		session.Printable(m.Address), "force", m.Force, "by", c.Peer.Principal)
	return &protocol.OK{Applied: index}, nil
}

var actions = map[protocol.MemberAction]string{protocol.ActionJoin: "join", protocol.ActionRemove: "remove",
	protocol.ActionTransfer: "transfer", protocol.ActionClock: "accept the clocks",
	protocol.ActionFinalize: "finalize the upgrade", protocol.ActionReplace: "replace",
	protocol.ActionStandby: "join as a standby"}
