package membership

import (
	"context"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/cluster/internal/leadership"
	"github.com/waxwing-mq/waxwing/cluster/internal/propose"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/protocol"
)

// A standby is a member whose Standby flag is set in the replicated state. The Reconciler never promotes it, and
// demotes it if it is a voter (docs/internals/raft.md).

// prepareStandby checks that the cluster keeps a majority without the vote of a node. If that node is this leader, it
// transfers leadership and returns ErrNotLeader, so that the request goes to the next leader.
func (c *Changer) prepareStandby(ctx context.Context, request *protocol.MemberChange) error {
	node := request.Node
	voters := c.options.Node.Voters()
	if !raftnode.Contains(voters, node) {
		return nil
	}

	left := slices.DeleteFunc(voters, func(s raft.Server) bool {
		return string(s.ID) == node || c.options.View().IsStandby(string(s.ID))
	})
	if inContact := c.countFollowing(ctx, left); inContact <= len(left)/2 {
		return refusal(protocol.CodeConflict, "without the vote of node %s the cluster would stop: %d of %d other voters "+
			"are in contact; add one or bring one back first", node, inContact, len(left))
	}
	if err := c.checkIssuerStays(ctx, request); err != nil {
		return err
	}
	if node != c.options.Node.ID() {
		return nil
	}

	if err := c.options.Transferer.Transfer(ctx, "", leadership.AnyVoter); err != nil {
		return refusal(protocol.CodeConflict, "node %s leads, and could not transfer leadership: %v", node, err)
	}
	return propose.RejectedBy(propose.ErrNotLeader)
}

// demote takes the vote of a standby. If that is this node, the next leader does it.
func (r *Reconciler) demote(ctx context.Context, s raft.Server) error {
	if string(s.ID) == r.options.Node.ID() {
		return r.transferer.Transfer(ctx, "", leadership.AnyVoter)
	}
	return r.awaitChange(ctx, "made a standby", string(s.ID),
		r.options.Node.Raft().DemoteVoter(s.ID, anyIndex, configureTimeout))
}
