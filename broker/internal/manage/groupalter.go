package manage

import (
	"github.com/waxwing-mq/waxwing/broker/internal/group"
	"github.com/waxwing-mq/waxwing/broker/internal/request"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/internal/policy"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol"
)

// AlterGroup changes settings of a group. They apply to its members immediately.
func AlterGroup(c *session.Caller, j cluster.AuthVersion, m *protocol.GroupAlter) (protocol.Message, *request.Error) {
	name, fail := c.GroupName(policy.Manage, m.Name)
	if fail != nil {
		return nil, fail
	}
	if m.Mask == 0 || m.Mask&^protocol.AlterGroupAll != 0 {
		return nil, request.Invalid("the mask of changes %#02x is empty or has unknown bits", m.Mask)
	}
	spec, fail := normalized(c, m.Spec)
	if fail != nil {
		return nil, fail
	}
	g, ok := c.Node.Replica.View().Group(name)
	if !ok {
		return nil, group.NotNative(c.Node.Replica.View(), name)
	}
	if m.Mask&protocol.AlterDeadLetter != 0 && !g.Spec.Matches(spec.DeadLetterTopic()) { // else the state refuses it
		if fail := ensureDeadLetterTopic(c, j, spec.DeadLetterTopic()); fail != nil {
			return nil, fail
		}
	}
	_, index, fail := c.Do(j, state.Encode(&state.AlterGroup{Name: name, Mask: m.Mask, Spec: spec,
		By: string(c.Peer.Principal)}))
	if fail != nil {
		return nil, fail
	}
	return groupAnswer(c, index, false, name)
}
