package manage

import (
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// ResetGroup moves a native or Kafka group to another position, and returns the moves. With m.Dry it only plans them.
func ResetGroup(c *session.Caller, auth cluster.AuthVersion,
	m *protocol.GroupReset) (protocol.Message, *apierror.Error) {
	name := topic.Name(m.Name)

	// This node must know the latest records, and which topics are queues.
	if fail := c.After(protocol.AfterLinearizable); fail != nil {
		return nil, fail.WithOutcome(protocol.OutcomeRejected)
	}

	view := c.Node.Replica.View()
	if g, ok := view.KafkaGroup(name); ok {
		return resetKafkaGroup(c, auth, g, m)
	}
	g, ok := view.Group(name)
	if !ok {
		return nil, group.NotFound(name)
	}

	plan, starts, fail := planReset(c, view, anyGroup{Native: g}, &g.Spec, m)
	if fail != nil || m.Dry {
		return plan, fail
	}

	// The id and the reset count make the command fail if the group was replaced or reset meanwhile.
	r, index, fail := c.Do(auth, state.Encode(&groupstate.ResetGroup{Name: name, ID: g.ID, Resets: m.Resets,
		Starts: starts, By: string(c.Peer.Principal)}))
	if fail != nil {
		return nil, fail
	}

	c.Node.Logger.Info("group reset", "group", name, "by", c.Peer.Principal)
	plan.Applied = index
	plan.Resets = r.Resets
	return plan, nil
}
