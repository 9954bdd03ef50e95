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

// A standby is a member with a mark in the replicated state. The Reconciler gives it no vote, and takes the one that it
// has (docs/decisions/0665).

// prepareStandby refuses to take the vote of a node without which the cluster would stop. If that node leads, the next
// leader continues.
func (c *Changer) prepareStandby(ctx context.Context, node string) error {
	voters := c.options.Node.Voters()
	if !raftnode.Contains(voters, node) {
		return nil
	}

	left := slices.DeleteFunc(voters, func(s raft.Server) bool {
		return string(s.ID) == node || c.options.View().IsStandby(string(s.ID))
	})
	if here := c.countFollowing(ctx, left); here <= len(left)/2 {
		return refusal(protocol.CodeConflict, "without the vote of node %s the cluster would stop: %d of %d other voters "+
			"are in contact; add one or bring one back first", node, here, len(left))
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
