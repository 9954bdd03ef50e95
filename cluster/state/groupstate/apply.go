package groupstate

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// GroupChange is what a command will do to a group, once it has passed its check.
type GroupChange struct {
	old      *Group      // nil unless the native group exists
	kafka    *KafkaGroup // a copy, or a new group
	spec     protocol.GroupSpec
	starts   []topic.Position
	plan     *attachPlan
	history  *groupHistory
	finished []*partitionJobs
}

// CheckCreateGroup checks the command. If it returns nil, the Result is the refusal.
func (k *Checker) CheckCreateGroup(c *CreateAttachedGroup) (*GroupChange, apply.Result) {
	if _, err := topic.ParseName(string(c.Name)); err != nil {
		return nil, apply.Result{Status: apply.StatusInvalid, Text: err.Error()}
	}
	if err := setting.Group.Complete(&c.Spec, k.ClusterVersion()); err != nil {
		return nil, apply.Result{Status: apply.StatusInvalid, Text: err.Error()}
	}

	// Creating the same group again succeeds. It may still attach the group, because this caller can have other rights
	// than the creator.
	if g, ok := k.Group(c.Name); ok {
		if setting.Group.Same(&g.Spec, &c.Spec) {
			return k.checkAttach(g, c.By, &c.Rights)
		}
		return nil, apply.Result{Status: apply.StatusExists,
			Text: fmt.Sprintf("group %s exists with other settings; alter it, or remove it first", c.Name)}
	}

	// Native groups and Kafka groups share one namespace.
	if _, ok := k.KafkaGroup(c.Name); ok {
		return nil, apply.Result{Status: apply.StatusExists,
			Text: fmt.Sprintf("group %s is a Kafka group; choose another name, or remove it first", c.Name)}
	}

	all := apply.Tighter(k.limits.Groups, c.GroupsMax)
	if r, ok := k.groupCounts.Check(c.By, 1, all, apply.IdentityLimit(all), apply.LimitGroups, "groups"); !ok {
		return nil, r
	}
	if err := k.checkFilters(&c.Spec, &protocol.GroupSpec{}, &c.Rights); err != nil {
		return nil, apply.Result{Status: apply.StatusInvalid, Text: err.Error()}
	}

	starts := k.startPositions(&c.CreateGroup)
	plan := k.planAttach(c.Name, &c.Spec, c.By, &c.Rights)
	finished := k.finishedAtStart(nil, plan)
	if r, ok := k.checkGroupBytes(c.By, len(starts)*positionBytes+plan.bytes+settledBytes(finished)); !ok {
		return nil, r
	}

	return &GroupChange{spec: c.Spec, starts: starts, plan: plan, finished: finished}, apply.Result{}
}

// CreateAttachedGroup creates a native group, sets its start positions, and attaches it to queues.
func (m *Machine) CreateAttachedGroup(c *CreateAttachedGroup, e *apply.Effects) apply.Result {
	change, r := m.CheckCreateGroup(c)
	if change == nil {
		return r
	}
	if change.old != nil {
		m.apply(change.plan)
		return r
	}

	g := &Group{Name: c.Name, ID: m.nextGroup, CreatedMs: m.TimeMs(), CreatedBy: c.By, DeadLetterBy: c.By,
		Spec: change.spec}
	m.nextGroup++
	m.usage.addGroup(g)
	m.setPositions(g, change.starts, true)
	m.settleFinished(g, change.finished)

	// The group is stored before it is attached, because attaching looks up its creator.
	m.setGroup(g, e)
	m.apply(change.plan)
	return apply.Result{Status: apply.StatusOK, Created: true}
}

// startPositions returns the positions of a new group. Offset 0 needs no cursor, so a group with wildcards uses no
// memory for the empty partitions that others create.
func (k *Checker) startPositions(c *CreateGroup) (list []topic.Position) {
	if c.Start == StartAtPositions {
		return c.Starts
	}

	k.TopicsOf(&c.Spec, func(t *topicstate.Topic) bool {
		for _, id := range t.Partitions {
			at := k.parts.Find(id).Low()
			if c.Start == StartAtEnd {
				// Start before open transactions. Otherwise the group would get only a part of their records.
				at = max(at, k.Stable(id))
			}
			if at > 0 {
				list = append(list, topic.Position{Partition: id, Offset: at})
			}
		}
		return true
	})

	return list
}

// CheckAlterGroup checks the command. If it returns nil, the Result is the refusal.
func (k *Checker) CheckAlterGroup(c *AlterAttachedGroup) (*GroupChange, apply.Result) {
	old, r, ok := k.findGroup(c.Name)
	if !ok {
		return nil, r
	}

	spec, err := setting.Group.Alter(&old.Spec, &c.Spec, c.Reset, k.ClusterVersion())
	if err := cmp.Or(err, k.checkFilters(&spec, &old.Spec, &c.Rights)); err != nil {
		return nil, apply.Result{Status: apply.StatusInvalid, Text: err.Error()}
	}
	if err := k.checkGroupSettings(old, &spec); err != nil {
		return nil, ProtectionRefusal(err)
	}

	var starts []topic.Position
	if !slices.Equal(spec.Topics, old.Spec.Topics) {
		starts = k.addedStarts(old, &spec)
	}

	plan := k.planAttach(c.Name, &spec, c.By, &c.Rights)
	plan.onlyTunes = len(PatternsOf(&c.Spec)) == 0
	history := k.historyAfter(old, &c.AlterGroup, &spec)
	finished := k.finishedAtStart(old, plan)

	// The memory is charged to the creator, not to the caller.
	growth := k.newPositions(old, starts)*positionBytes + plan.bytes + settledBytes(finished)
	growth += history.bytes() - k.attachments.history(c.Name).bytes()
	if r, ok := k.checkGroupBytes(old.CreatedBy, growth); !ok {
		return nil, r
	}

	return &GroupChange{old: old, spec: spec, starts: starts, plan: plan, history: history, finished: finished}, r
}

// Alter changes the settings of a group, and adapts its cursors and attachments to them. If the group has new topics,
// the caller raises the Generation.
func (m *Machine) Alter(c *AlterAttachedGroup, e *apply.Effects) (newTopics bool, _ apply.Result) {
	change, r := m.CheckAlterGroup(c)
	if change == nil {
		return false, r
	}

	old := change.old
	g := *old // Views share the old group.
	g.Spec = change.spec
	newTopics = !slices.Equal(g.Spec.Topics, old.Spec.Topics)

	m.storeHistory(change.history)
	m.apply(change.plan)

	// Both settings decide which records reach the dead-letter topic, so the caller becomes responsible for that.
	if c.Spec.DeadLetter != "" || newTopics {
		g.DeadLetterBy = c.By
		g.RestoredBy = nil
	}

	// A group's cursors in its dead-letter topic track which dead letters were replayed or purged. Cursors that were made
	// for the other purpose would be misread, so they are dropped in both the old and the new topic.
	if g.Spec.DeadLetter != old.Spec.DeadLetter {
		m.flushCursors()
		m.dropDeadLetterCursors(old)
		hadCursors := m.dropDeadLetterCursors(&g)

		// If the group has consumed its new dead-letter topic, its position there has just gone back, as in a reset.
		wasConsumed := g.Spec.DeadLetter != "" && old.Spec.Matches(g.Spec.DeadLetterTopic())
		if hadCursors || wasConsumed {
			m.endDeliveries(&g)
		}
	}

	if newTopics {
		m.changeTopics(old, &g, change.starts)
		m.settleFinished(&g, change.finished)
	}

	newChooser := g.DeadLetterBy != old.DeadLetterBy || len(g.RestoredBy) != len(old.RestoredBy)
	if newChooser || !setting.Group.Same(&g.Spec, &old.Spec) {
		m.setGroup(&g, e)
	}
	return newTopics, r
}

// addedStarts returns the start positions in the partitions that a group will consume for the first time: their
// first readable offsets. A cursor in the former dead-letter topic does not count as having consumed it.
func (k *Checker) addedStarts(old *Group, next *protocol.GroupSpec) (list []topic.Position) {
	consumed := matcherOf(&old.Spec)
	k.TopicsOf(next, func(t *topicstate.Topic) bool {
		if consumed(t.Name) {
			return true
		}

		for _, id := range t.Partitions {
			part := k.parts.Find(id)
			if _, known := k.peekCursor(old, part); part.Low() > 0 && (!known || t.Name == old.Spec.DeadLetterTopic()) {
				list = append(list, topic.Position{Partition: id, Offset: part.Low()})
			}
		}
		return true
	})
	return list
}

// changeTopics gives a group its new topics. The group keeps its cursors in the topics that it leaves, so that it
// continues where it stopped if they are added again.
func (m *Machine) changeTopics(old, g *Group, starts []topic.Position) {
	consumed := matcherOf(&old.Spec)
	consumes := matcherOf(&g.Spec)
	m.dropDetachedLeases(g, func(name topic.Name) bool { return consumed(name) && !consumes(name) })

	m.setPositions(g, starts, true)
}

// CheckPauseGroup finds the group of the command. If it returns nil, the Result is the refusal.
func (k *Checker) CheckPauseGroup(c *PauseGroup) (*Group, apply.Result) {
	g, r, _ := k.findGroup(c.Name)
	return g, r
}

// PauseGroup applies the command.
func (m *Machine) PauseGroup(c *PauseGroup, e *apply.Effects) apply.Result {
	old, r := m.CheckPauseGroup(c)
	if old != nil && old.Paused != c.Paused {
		g := *old
		g.Paused = c.Paused
		m.setGroup(&g, e)
	}
	return r
}

// CheckResetGroup checks the command. If it returns nil, the Result is the refusal.
func (k *Checker) CheckResetGroup(c *ResetGroup) (*GroupChange, apply.Result) {
	old, r, ok := k.groupByID(c.Name, c.ID)
	if !ok {
		return nil, r
	}

	// Resets works as a version number. A repeated or concurrent command must not move the group a second time.
	r.Resets = old.Resets
	if c.Resets != old.Resets {
		r.Status = apply.StatusConflict
		r.Text = fmt.Sprintf("group %s was reset in the meantime; look at its positions again", c.Name)
		return nil, r
	}

	// A partition that was deleted meanwhile is no error; setPositions skips it.
	consumes := matcherOf(&old.Spec)
	for _, s := range c.Starts {
		if part := k.parts.Find(s.Partition); part != nil && !consumes(part.Topic()) {
			return nil, apply.Result{Status: apply.StatusInvalid,
				Text: fmt.Sprintf("group %s does not consume topic %s", c.Name, part.Topic())}
		}
	}

	if err := k.checkReset(old, c); err != nil {
		return nil, ProtectionRefusal(err)
	}

	finished := k.finishedAtReset(old, c)
	if r, ok := k.checkGroupBytes(old.CreatedBy, k.resetBytes(old, c, finished)); !ok {
		return nil, r
	}

	return &GroupChange{old: old, finished: finished}, r
}

// ResetGroup moves a group to the given positions, and invalidates all its deliveries.
func (m *Machine) ResetGroup(c *ResetGroup, e *apply.Effects) apply.Result {
	change, r := m.CheckResetGroup(c)
	if change == nil {
		return r
	}

	g := *change.old
	m.endDeliveries(&g)
	m.setPositions(&g, c.Starts, false)
	m.settleFinished(&g, change.finished)
	m.setGroup(&g, e)
	r.Resets = g.Resets
	return r
}

// endDeliveries counts a reset: the coordinator of the group starts anew, and no earlier delivery can be settled.
func (m *Machine) endDeliveries(g *Group) {
	g.Resets++
	m.dropDetachedLeases(g, matcherOf(&g.Spec))
}

// CheckDeleteGroup finds the group of the command. If it returns nil, the Result is the refusal.
func (k *Checker) CheckDeleteGroup(c *DeleteGroup) (*Group, apply.Result) {
	g, r, _ := k.findGroup(c.Name)
	return g, r
}

// DeleteGroup applies the command.
func (m *Machine) DeleteGroup(c *DeleteGroup, e *apply.Effects) apply.Result {
	g, r := m.CheckDeleteGroup(c)
	if g == nil {
		return r
	}

	m.rememberQueuesOf(g.Name)

	// A removal is never refused, so its work must not depend on the patterns, or on the topics of others.
	m.flushCursors()
	for id := range m.usage.uses[g.ID].cursors {
		m.dropCursor(cursorKey{id, g.ID})
	}

	m.forgetGroup(g.Name)
	m.unindexDeadLetterTopic(g.Name)
	btree.Delete(&m.groups, g.Name)
	m.usage.dropGroup(g)
	e.Change |= apply.ChangedGroups
	return r
}

// findGroup finds the group that a command names. If ok is false, r is the answer.
func (k *Checker) findGroup(name topic.Name) (g *Group, r apply.Result, ok bool) {
	if g, ok = k.Group(name); !ok {
		if _, ok := k.KafkaGroup(name); ok {
			return nil, NotNative(name), false
		}
		return nil, apply.Result{Status: apply.StatusNotFound, Text: fmt.Sprintf("no group %q", name)}, false
	}
	return g, apply.Result{Status: apply.StatusOK}, true
}

func (m *Machine) setGroup(g *Group, e *apply.Effects) {
	m.unindexDeadLetterTopic(g.Name)
	m.indexDeadLetterTopic(g)
	btree.Set(&m.groups, g.Name, g)
	e.Change |= apply.ChangedGroups
}
