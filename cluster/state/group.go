package state

import (
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
)

func (m *Machine) onAlterAttachedGroup(c *groupstate.AlterAttachedGroup, e *apply.Effects) apply.Result {
	newTopics, r := m.groups.Alter(c, e)
	if newTopics {
		m.topics.NextGeneration(topicstate.TopicChange{})
	}
	return r
}

func (m *Machine) onPurgeDead(c *groupstate.PurgeDead, e *apply.Effects) apply.Result {
	trims, r := m.groups.PurgeDead(c)
	m.onTrim(&Trim{Offsets: trims}, e)
	return r
}

// PruneGroup is a DeleteGroup that the archive shows under another name. The restore of a topic that the same identity
// has removed before it brings the group back (docs/internals/recovery.md).
type PruneGroup struct{ groupstate.DeleteGroup }

func (k *checker) checkPruneGroup(c *PruneGroup) (*groupstate.Group, apply.Result) {
	return k.groups.CheckDeleteGroup(&c.DeleteGroup)
}

func (m *Machine) onPruneGroup(c *PruneGroup, e *apply.Effects) apply.Result {
	return m.groups.DeleteGroup(&c.DeleteGroup, e)
}
