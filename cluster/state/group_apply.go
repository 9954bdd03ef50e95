package state

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// cursorKey identifies the cursor of a group in a partition.
type cursorKey struct {
	partition topic.PartitionID
	group     GroupID
}

// treeKey returns the key in groupView.cursors. It sorts by partition, so that a partition's cursors are adjacent.
func (k cursorKey) treeKey() string { return pairKey(uint64(k.partition), uint64(k.group)) }

func readCursorKey(key string) cursorKey {
	b := []byte(key)
	return cursorKey{topic.PartitionID(binary.BigEndian.Uint64(b)), GroupID(binary.BigEndian.Uint64(b[8:]))}
}

// commonPrefix returns a prefix of every name that the patterns match.
func commonPrefix(patterns []string) string {
	// A prefix of both the lowest and the highest pattern is a prefix of all patterns.
	first := slices.Min(patterns)
	last := slices.Max(patterns)

	n := 0
	for n < len(first) && n < len(last) && first[n] == last[n] {
		if first[n] == '*' || first[n] == '>' {
			break
		}
		n++
	}
	return strings.TrimSuffix(first[:n], ".")
}

// literals returns the names, sorted, if no pattern has a wildcard.
func literals(patterns []string) ([]topic.Name, bool) {
	names := make([]topic.Name, 0, len(patterns))
	for _, p := range patterns {
		if !topic.IsName(p) {
			return nil, false
		}
		names = append(names, topic.Name(p))
	}
	slices.Sort(names)
	return names, true
}

// onCreateGroup applies the command of cluster version 1, which lists no rights on queues. If it arrives just after the
// upgrade was finalized, all queues that the group matches are therefore reviewed again.
func (gm *groupMachine) onCreateGroup(c *CreateGroup, e *Effects) Result {
	return gm.onCreateAttachedGroup(&CreateAttachedGroup{CreateGroup: *c}, e)
}

// onCreateAttachedGroup creates a native group, sets its start positions, and attaches it to queues. All checks come
// before the first change, so a refused command leaves nothing behind.
func (gm *groupMachine) onCreateAttachedGroup(c *CreateAttachedGroup, e *Effects) Result {
	m := gm.m
	if _, err := topic.ParseName(string(c.Name)); err != nil {
		return Result{Status: StatusInvalid, Text: err.Error()}
	}
	if err := setting.Group.Complete(&c.Spec, m.next.clusterVersion); err != nil {
		return Result{Status: StatusInvalid, Text: err.Error()}
	}

	// Creating the same group again succeeds. It may still attach the group, because this caller can have other rights
	// than the creator.
	if g, ok := gm.Group(c.Name); ok {
		if setting.Group.Same(&g.Spec, &c.Spec) {
			return m.queues.applyIfRoom(g, c.By, &c.Rights)
		}
		return Result{Status: StatusExists,
			Text: fmt.Sprintf("group %s exists with other settings; alter it, or remove it first", c.Name)}
	}

	// Native groups and Kafka groups share one namespace.
	if _, ok := m.next.KafkaGroup(c.Name); ok {
		return Result{Status: StatusExists,
			Text: fmt.Sprintf("group %s is a Kafka group; choose another name, or remove it first", c.Name)}
	}

	all := tighter(m.limits.Groups, c.GroupsMax)
	if r, ok := m.usage.groups.check(c.By, 1, all, identityLimit(all), LimitGroups, "groups"); !ok {
		return r
	}
	if err := m.next.checkFilters(&c.Spec, &GroupSpec{}, &c.Rights); err != nil {
		return Result{Status: StatusInvalid, Text: err.Error()}
	}

	starts := gm.startPositions(&c.CreateGroup)
	plan := m.next.planAttach(c.Name, &c.Spec, c.By, &c.Rights)
	finished := m.queues.finishedAtStart(nil, plan)

	// A dry run (Machine.Try) only asks whether the command would be refused, so it ends after the last check.
	if r, ok := m.checkGroupBytes(c.By, len(starts)*positionBytes+plan.bytes+settledBytes(finished)); !ok || m.dryRun {
		return r
	}

	g := &Group{Name: c.Name, ID: gm.nextGroup, CreatedMs: m.next.timeMs, CreatedBy: c.By, DeadLetterBy: c.By,
		Spec: c.Spec}
	gm.nextGroup++
	m.usage.addGroup(g)
	gm.setPositions(g, starts, true)
	gm.settleFinished(g, finished)

	// The group is stored before it is attached, because attaching looks up its creator.
	gm.setGroup(g, e)
	m.queues.apply(plan)
	return Result{Status: StatusOK, Created: true}
}

// startPositions returns the positions of a new group. Offset 0 needs no cursor, so a group with wildcards uses no
// memory for the empty partitions that others create.
func (gm *groupMachine) startPositions(c *CreateGroup) (list []Position) {
	if c.Start == StartAtPositions {
		return c.Starts
	}

	gm.m.next.TopicsOf(&c.Spec, func(t *Topic) bool {
		for _, id := range t.Partitions {
			at := gm.m.parts[id].low
			if c.Start == StartAtEnd {
				// Start before open transactions. Otherwise the group would get only a part of their records.
				at = max(at, gm.m.next.Stable(id))
			}
			if at > 0 {
				list = append(list, Position{id, at})
			}
		}
		return true
	})

	return list
}

// onAlterGroup applies the command of cluster version 1, as onCreateGroup does.
func (gm *groupMachine) onAlterGroup(c *AlterGroup, e *Effects) Result {
	return gm.onAlterAttachedGroup(&AlterAttachedGroup{AlterGroup: *c}, e)
}

// onAlterAttachedGroup changes the settings of a group, and adapts its cursors and attachments to them.
func (gm *groupMachine) onAlterAttachedGroup(c *AlterAttachedGroup, e *Effects) Result {
	m := gm.m
	old, r, ok := gm.findGroup(c.Name)
	if !ok {
		return r
	}

	spec, err := setting.Group.Alter(&old.Spec, &c.Spec, c.Reset, m.next.clusterVersion)
	if err := cmp.Or(err, m.next.checkFilters(&spec, &old.Spec, &c.Rights)); err != nil {
		return Result{Status: StatusInvalid, Text: err.Error()}
	}
	if err := (protector{m}).checkGroupSettings(old, &spec); err != nil {
		return protectionRefusal(err)
	}

	// Views share the old group, so a copy is changed. Its memory is charged to the creator, not to the caller.
	g := *old
	g.Spec = spec
	newTopics := !slices.Equal(g.Spec.Topics, old.Spec.Topics)

	var starts []Position
	if newTopics {
		starts = gm.addedStarts(old, &g)
	}

	plan := m.next.planAttach(c.Name, &g.Spec, c.By, &c.Rights)
	plan.onlyTunes = len(PatternsOf(&c.Spec)) == 0
	history := m.next.historyAfter(old, &c.AlterGroup, &g.Spec)
	finished := m.queues.finishedAtStart(old, plan)
	growth := gm.newPositions(old, starts)*positionBytes + plan.bytes + settledBytes(finished)
	growth += history.bytes() - m.next.attachments.history(c.Name).bytes()
	if r, ok := m.checkGroupBytes(old.CreatedBy, growth); !ok || m.dryRun {
		return r
	}

	m.queues.storeHistory(history)
	m.queues.apply(plan)

	// Both settings decide which records reach the dead-letter topic, so the caller becomes responsible for that.
	if c.Spec.DeadLetter != "" || newTopics {
		g.DeadLetterBy = c.By
		g.RestoredBy = nil
	}

	// A group's cursors in its dead-letter topic track which dead letters were replayed or purged. Cursors that were made
	// for the other purpose would be misread, so they are dropped in both the old and the new topic.
	if g.Spec.DeadLetter != old.Spec.DeadLetter {
		gm.flushCursors()
		gm.dropDeadLetterCursors(old)
		hadCursors := gm.dropDeadLetterCursors(&g)

		// If the group has consumed its new dead-letter topic, its position there has just gone back, as in a reset.
		wasConsumed := g.Spec.DeadLetter != "" && old.Spec.Matches(g.Spec.DeadLetterTopic())
		if hadCursors || wasConsumed {
			gm.endDeliveries(&g)
		}
	}

	if newTopics {
		gm.changeTopics(old, &g, starts)
		gm.settleFinished(&g, finished)
	}

	newChooser := g.DeadLetterBy != old.DeadLetterBy || len(g.RestoredBy) != len(old.RestoredBy)
	if newChooser || !setting.Group.Same(&g.Spec, &old.Spec) {
		gm.setGroup(&g, e)
	}
	return r
}

// addedStarts returns the start positions in the partitions that the altered group g consumes for the first time: their
// first readable offsets. A cursor in the former dead-letter topic does not count as having consumed it.
func (gm *groupMachine) addedStarts(old, g *Group) (list []Position) {
	consumed := matcherOf(&old.Spec)
	gm.m.next.TopicsOf(&g.Spec, func(t *Topic) bool {
		if consumed(t.Name) {
			return true
		}

		for _, id := range t.Partitions {
			part := gm.m.parts[id]
			if _, known := gm.peekCursor(old, part); part.low > 0 && (!known || t.Name == old.Spec.DeadLetterTopic()) {
				list = append(list, Position{id, part.low})
			}
		}
		return true
	})
	return list
}

// changeTopics gives a group its new topics. The group keeps its cursors in the topics that it leaves, so that it
// continues where it stopped if they are added again.
func (gm *groupMachine) changeTopics(old, g *Group, starts []Position) {
	consumed := matcherOf(&old.Spec)
	consumes := matcherOf(&g.Spec)
	gm.dropDetachedLeases(g, func(name topic.Name) bool { return consumed(name) && !consumes(name) })

	gm.setPositions(g, starts, true)
	gm.m.topics.nextGeneration(TopicChange{})
}

func (gm *groupMachine) onPauseGroup(c *PauseGroup, e *Effects) Result {
	old, r, ok := gm.findGroup(c.Name)
	if ok && old.Paused != c.Paused {
		g := *old
		g.Paused = c.Paused
		gm.setGroup(&g, e)
	}
	return r
}

// onResetGroup moves a group to the given positions, and invalidates all its deliveries.
func (gm *groupMachine) onResetGroup(c *ResetGroup, e *Effects) Result {
	old, r, ok := gm.groupByID(c.Name, c.ID)
	if !ok {
		return r
	}

	// Resets works as a version number. A repeated or concurrent command must not move the group a second time.
	r.Resets = old.Resets
	if c.Resets != old.Resets {
		r.Status = StatusConflict
		r.Text = fmt.Sprintf("group %s was reset in the meantime; look at its positions again", c.Name)
		return r
	}

	// A partition that was deleted meanwhile is no error; setPositions skips it.
	consumes := matcherOf(&old.Spec)
	for _, s := range c.Starts {
		if part := gm.m.parts[s.Partition]; part != nil && !consumes(part.name) {
			return Result{Status: StatusInvalid,
				Text: fmt.Sprintf("group %s does not consume topic %s", c.Name, part.name)}
		}
	}

	if err := (protector{gm.m}).checkReset(old, c); err != nil {
		return protectionRefusal(err)
	}

	finished := gm.m.queues.finishedAtReset(old, c)
	if r, ok := gm.m.checkGroupBytes(old.CreatedBy, gm.resetBytes(old, c, finished)); !ok || gm.m.dryRun {
		return r
	}

	g := *old
	gm.endDeliveries(&g)
	gm.setPositions(&g, c.Starts, false)
	gm.settleFinished(&g, finished)
	gm.setGroup(&g, e)
	r.Resets = g.Resets
	return r
}

// endDeliveries counts a reset: the coordinator of the group starts anew, and no earlier delivery can be settled.
func (gm *groupMachine) endDeliveries(g *Group) {
	g.Resets++
	gm.dropDetachedLeases(g, matcherOf(&g.Spec))
}

func (gm *groupMachine) onDeleteGroup(c *DeleteGroup, e *Effects) Result {
	m := gm.m
	g, r, ok := gm.findGroup(c.Name)
	if !ok || m.dryRun {
		return r
	}

	m.queues.rememberQueuesOf(g.Name)

	// A removal is never refused, so its work must not depend on the patterns, or on the topics of others.
	gm.flushCursors()
	for id := range m.usage.uses[g.ID].cursors {
		gm.dropCursor(cursorKey{id, g.ID})
	}

	m.queues.forgetGroup(g.Name)
	btree.Delete(&gm.groups, g.Name)
	m.usage.dropGroup(g)
	e.Change |= ChangedGroups
	return r
}

// dropCursor drops a cursor, and reports whether it existed. Call flushCursors first, or a cursor that the current
// entry has changed would come back.
func (gm *groupMachine) dropCursor(key cursorKey) (existed bool) {
	treeKey := key.treeKey()
	c, existed := btree.Get(&gm.cursors, treeKey)
	if existed {
		btree.Delete(&gm.cursors, treeKey)
		gm.indexDeaths(key, c, nil)
		gm.m.usage.dropCursor(key, c)
	}
	return existed
}

// dropDeadLetterCursors drops the group's cursors in its dead-letter topic, and reports whether it had any.
func (gm *groupMachine) dropDeadLetterCursors(g *Group) (had bool) {
	t, ok := gm.m.next.Topic(g.Spec.DeadLetterTopic())
	if !ok {
		return false
	}

	for _, id := range t.Partitions {
		had = gm.dropCursor(cursorKey{id, g.ID}) || had
	}
	return had
}

// cursorsOf returns the partitions in which a group has a cursor, in any order. It includes the cursors that the
// current entry has made.
func (gm *groupMachine) cursorsOf(g *Group) (parts []*partition) {
	stored := gm.m.usage.uses[g.ID].cursors
	for id := range stored {
		parts = append(parts, gm.m.parts[id])
	}

	for key := range gm.changedCursors {
		if _, isStored := stored[key.partition]; key.group == g.ID && !isStored {
			parts = append(parts, gm.m.parts[key.partition])
		}
	}
	return parts
}

// cursorsIn is cursorsOf for all groups in one topic. Most pairs of group and partition have no cursor, so this is far
// less work than to ask for each pair.
func (gm *groupMachine) cursorsIn(t *Topic) map[GroupID][]*partition {
	byGroup := map[GroupID][]*partition{}
	for _, id := range t.Partitions {
		for treeKey := range btree.Entries(&gm.cursors, cursorKey{partition: id}.treeKey()) {
			key := readCursorKey(treeKey)
			if key.partition != id {
				break
			}
			if gm.changedCursors[key] == nil {
				byGroup[key.group] = append(byGroup[key.group], gm.m.parts[id])
			}
		}
	}

	for key := range gm.changedCursors {
		if part := gm.m.parts[key.partition]; part.incarnation == t.Incarnation {
			byGroup[key.group] = append(byGroup[key.group], part)
		}
	}
	return byGroup
}

// findGroup finds the group that a command names. If ok is false, r is the answer.
func (gm *groupMachine) findGroup(name topic.Name) (g *Group, r Result, ok bool) {
	if g, ok = gm.Group(name); !ok {
		if _, ok := gm.m.next.KafkaGroup(name); ok {
			return nil, NotNative(name), false
		}
		return nil, Result{Status: StatusNotFound, Text: fmt.Sprintf("no group %q", name)}, false
	}
	return g, Result{Status: StatusOK}, true
}

func (gm *groupMachine) setGroup(g *Group, e *Effects) {
	btree.Set(&gm.groups, g.Name, g)
	e.Change |= ChangedGroups
}

// setPositions moves the cursors of a group, within the readable range of each partition. It keeps the counters, and
// the dead records below the new position; those above it will be delivered again anyway. fresh says that the
// partitions are new to the group.
func (gm *groupMachine) setPositions(g *Group, starts []Position, fresh bool) {
	consumes := matcherOf(&g.Spec)
	for _, s := range starts {
		part := gm.m.parts[s.Partition]
		if part == nil || !consumes(part.name) {
			continue
		}

		c := gm.editCursor(g, part)
		floor := min(max(s.Offset, part.low), part.next)
		if fresh { // Records that retention deleted before the group got the topic do not count as lost.
			c.Lost = 0
			c.start = floor
		}

		*c = Cursor{
			AckFloor:    floor,
			Lost:        c.Lost,
			Retries:     c.Retries,
			Dead:        c.Dead,
			Replays:     c.Replays,
			Skipped:     c.Skipped,
			recentLoss:  c.recentLoss,
			start:       min(c.start, floor),
			parked:      sparseWithout(c.parked, c.edit, floor, part.next),
			replays:     sparseWithout(c.replays, c.edit, floor, part.next),
			deadLetters: sparseWithout(c.deadLetters, c.edit, floor, part.next),
			edit:        c.edit,
		}
	}
}

// peekCursor returns a group's cursor for reading. known is false if the group has none yet.
func (gm *groupMachine) peekCursor(g *Group, part *partition) (c *Cursor, known bool) {
	key := cursorKey{part.id, g.ID}
	if c = gm.changedCursors[key]; c != nil {
		return c, true
	}

	if c, known = btree.Get(&gm.cursors, key.treeKey()); !known {
		c = &Cursor{}
	}
	return c.trimmed(part.low), known
}

// editCursor returns a copy of a group's cursor that the current entry may change. An entry copies each cursor only
// once; flushCursors puts the copies into the view.
func (gm *groupMachine) editCursor(g *Group, part *partition) *Cursor {
	key := cursorKey{part.id, g.ID}
	if c := gm.changedCursors[key]; c != nil {
		return c
	}

	c, _ := gm.peekCursor(g, part)
	c = c.copy()
	gm.changedCursors[key] = c
	return c
}

// flushCursors puts the cursors that the entry changed into the view.
func (gm *groupMachine) flushCursors() {
	if len(gm.changedCursors) == 0 {
		return
	}

	for key, c := range gm.changedCursors {
		at := key.treeKey()
		old, _ := btree.Get(&gm.cursors, at)
		gm.noteLoss(old, c)
		btree.Set(&gm.cursors, at, c)
		gm.indexDeaths(key, old, c)
		gm.m.usage.replaceCursor(key, old, c)
	}
	clear(gm.changedCursors)
}

// forgetTopic drops the cursors of all groups in a removed topic.
func (gm *groupMachine) forgetTopic(t *Topic) {
	// Cursors that this entry has changed must be in the tree, or they would come back when the entry ends.
	gm.flushCursors()

	forget := func(treeKey string, c *Cursor) bool {
		key := readCursorKey(treeKey)
		gm.m.usage.dropCursor(key, c)
		gm.indexDeaths(key, c, nil)
		return true
	}

	// Cursors are sorted by partition, so those of all groups in a partition are adjacent.
	for _, id := range t.Partitions {
		btree.DeleteBetween(&gm.cursors, pairKey(uint64(id), 0), pairKey(uint64(id), math.MaxUint64), forget)
	}
}
