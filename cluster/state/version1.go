package state

import (
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
)

// Only log entries of cluster version 1 need these handlers. Brokers propose the later commands instead.

// onCreateGroup applies a command that lists no rights on queues. If it arrives just after the upgrade was finalized,
// all queues that the group matches are therefore reviewed again.
func (m *Machine) onCreateGroup(c *groupstate.CreateGroup, e *apply.Effects) apply.Result {
	return m.groups.CreateAttachedGroup(&groupstate.CreateAttachedGroup{CreateGroup: *c}, e)
}

// onAlterGroup is like onCreateGroup.
func (m *Machine) onAlterGroup(c *groupstate.AlterGroup, e *apply.Effects) apply.Result {
	return m.onAlterAttachedGroup(&groupstate.AlterAttachedGroup{AlterGroup: *c}, e)
}

func (m *Machine) onSetGeneration(c *groupstate.SetGeneration, e *apply.Effects) apply.Result {
	return m.groups.SetCheckedGeneration(&groupstate.SetCheckedGeneration{SetGeneration: *c,
		CheckedMs: m.next.TimeMs()}, e)
}
