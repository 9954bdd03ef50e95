package manage

import (
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// AlterGroup changes settings of a group. They apply to its members immediately. It may create the dead-letter topic,
// which stays even if the change then fails.
func AlterGroup(c *session.Caller, auth cluster.AuthVersion,
	m *protocol.GroupAlter) (protocol.Message, *apierror.Error) {
	name := topic.Name(m.Name)
	slices.SortFunc(m.Spec.Filters, protocol.CompareFilters) // The order of filters must not make settings differ.
	reset, err := setting.Group.CheckChange(&m.Spec, m.Reset, c.Node.Replica.View().ClusterVersion())
	if err != nil {
		return nil, apierror.Invalid("%v", err)
	}
	if fail := c.After(protocol.AfterLinearizable); fail != nil {
		return nil, fail
	}

	g, ok := c.Node.Replica.View().Group(name)
	if !ok {
		return nil, group.NotNative(c.Node.Replica.View(), name)
	}
	if fail := requireClusterVersion(c, &m.Spec); fail != nil {
		return nil, fail
	}
	if fail := requireTopics(c, name, m.Spec.Topics); fail != nil {
		return nil, fail
	}
	if fail := refuseDeepPatterns(c, name, &m.Spec); fail != nil {
		return nil, fail
	}

	// Compute the new settings here, although the state machine does it again. The rights depend on them, and an invalid
	// change must fail before a dead-letter topic is created.
	next, err := setting.Group.Alter(&g.Spec, &m.Spec, reset, format.Latest)
	if err != nil {
		return nil, apierror.Invalid("%v", err)
	}
	if fail := mayAlterGroup(c, g, &next); fail != nil {
		return nil, fail
	}
	if fail := mayAddTopics(c, name, m.Spec.Topics, false); fail != nil {
		return nil, fail
	}

	if m.Confirm != "" {
		loss := alterLoss(c, c.Node.Replica.View(), g, &next)
		if fail := loss.extent().checkWithin(m.Confirm, "group "+m.Name); fail != nil {
			return nil, fail
		}
	}

	// New topics send other records to the dead-letter topic, so they too need the right to publish there.
	if m.Spec.DeadLetter != "" || !slices.Equal(next.Topics, g.Spec.Topics) {
		if fail := ensureDeadLetterTopic(c, auth, name, next.DeadLetterTopic()); fail != nil {
			return nil, fail
		}
	}

	cmd := &groupstate.AlterGroup{Name: name, Spec: m.Spec, Reset: reset, By: string(c.Peer.Principal)}
	_, index, fail := c.Do(auth, alterCommand(c, cmd, &next))
	if fail != nil {
		return nil, fail
	}
	return groupAnswer(c, index, false, name)
}
