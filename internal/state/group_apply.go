package state

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/internal/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// cursorKey identifies the cursor of a group in a partition.
type cursorKey struct {
	partition topic.PartitionID
	group     GroupID
}

// inTree sorts cursors by partition, so that all cursors of a partition can be deleted at once.
func (k cursorKey) inTree() string { return pairKey(uint64(k.partition), uint64(k.group)) }

func readCursorKey(key string) cursorKey {
	b := []byte(key)
	return cursorKey{topic.PartitionID(binary.BigEndian.Uint64(b)), GroupID(binary.BigEndian.Uint64(b[8:]))}
}

// Group looks a group up by name.
func (v *View) Group(name topic.Name) (*Group, bool) { return v.groups.get(name) }

// Groups yields the groups after the name from (exclusive; "" = all), in byte order of their names.
func (v *View) Groups(from string) iter.Seq[*Group] {
	return v.groups.from(topic.Name(from + "\x00")) // the lowest key after from
}

// Cursor returns the position of a group in a partition; ok is false if the partition does not exist. It does not check
// that the group consumes the topic.
func (v *View) Cursor(g GroupID, id topic.PartitionID) (c *Cursor, ok bool) {
	part, ok := v.Partition(id)
	if !ok {
		return nil, false
	}
	if c, ok = v.cursors.get(cursorKey{id, g}.inTree()); !ok {
		c = &Cursor{} // never touched: from the first record on
	}
	return c.above(part.Low), true
}

// TopicsOf yields the topics that a group consumes, by name, until yield returns false.
func (v *View) TopicsOf(s *GroupSpec, yield func(*Topic) bool) {
	if names, ok := literals(s.Topics); ok {
		for _, name := range names {
			if t, there := v.Topic(name); there && !yield(t) {
				return
			}
		}
		return
	}

	prefix := commonPrefix(s.Topics) // so that the topics of other tenants cost nothing
	v.Topics(prefix[:max(len(prefix)-1, 0)], func(t *Topic) bool {
		if !strings.HasPrefix(string(t.Name), prefix) {
			return string(t.Name) < prefix
		}
		return !s.Matches(t.Name) || yield(t)
	})
}

// commonPrefix returns a text with which all names begin that the patterns match.
func commonPrefix(patterns []string) string {
	first := slices.Min(patterns)
	last := slices.Max(patterns)
	n := 0
	for n < len(first) && n < len(last) && first[n] == last[n] && first[n] != '*' && first[n] != '>' {
		n++
	}
	return strings.TrimSuffix(first[:n], ".")
}

// literals returns the names, sorted, if no pattern has a wildcard.
func literals(patterns []string) ([]topic.Name, bool) {
	names := make([]topic.Name, 0, len(patterns))
	for _, p := range patterns {
		name, err := topic.ParseName(p)
		if err != nil {
			return nil, false
		}
		names = append(names, name)
	}
	slices.Sort(names)
	return names, true
}

// onCreateGroup applies the command of cluster version 1. If it arrives just after the upgrade was finalized, it has
// seen no queue, so all that match are reviewed again.
func (m *Machine) onCreateGroup(c *CreateGroup, e *Effects) Result {
	return m.onCreateAttachedGroup(&CreateAttachedGroup{CreateGroup: *c}, e)
}

func (m *Machine) onCreateAttachedGroup(c *CreateAttachedGroup, e *Effects) Result {
	if _, err := topic.ParseName(string(c.Name)); err != nil {
		return Result{Status: StatusInvalid, Text: err.Error()}
	}
	if err := setting.Group.Complete(&c.Spec, m.next.clusterVersion); err != nil {
		return Result{Status: StatusInvalid, Text: err.Error()}
	}

	if g, ok := m.next.Group(c.Name); ok {
		if setting.Group.Same(&g.Spec, &c.Spec) {
			return attacher{m}.applyIfRoom(g, c.By, &c.Rights)
		}
		return Result{Status: StatusExists,
			Text: fmt.Sprintf("group %s exists with other settings; alter it, or remove it first", c.Name)}
	}

	if _, ok := m.next.KafkaGroup(c.Name); ok {
		return Result{Status: StatusExists,
			Text: fmt.Sprintf("group %s is a Kafka group; choose another name, or remove it first", c.Name)}
	}

	all := tighter(m.limits.Groups, c.GroupsMax)
	if r, ok := m.usage.groups.check(c.By, 1, all, half(all), LimitGroups, "groups"); !ok {
		return r
	}
	if err := m.next.checkFilters(&c.Spec, &GroupSpec{}, &c.Rights); err != nil {
		return Result{Status: StatusInvalid, Text: err.Error()}
	}

	starts := m.starts(&c.CreateGroup)
	plan := m.next.planAttach(c.Name, &c.Spec, c.By, &c.Rights)
	if r, ok := m.groupBytesRoom(c.By, len(starts)*positionBytes+plan.bytes); !ok || m.trial {
		return r
	}

	g := &Group{Name: c.Name, ID: m.next.nextGroup, CreatedMs: m.next.timeMs, CreatedBy: c.By, DeadLetterBy: c.By,
		Spec: c.Spec}
	m.next.nextGroup++
	m.usage.addGroup(g)
	m.place(g, starts, true)
	m.setGroup(g, e)
	attacher{m}.apply(plan)
	return Result{Status: StatusOK, Created: true}
}

// starts returns the positions of a new group. Offset 0 needs no position, so a wildcard group costs nothing for
// partitions that others create.
func (m *Machine) starts(c *CreateGroup) (list []Position) {
	if c.Start == StartAtPositions {
		return c.Starts
	}

	m.next.TopicsOf(&c.Spec, func(t *Topic) bool {
		for _, id := range t.Partitions {
			at := m.parts[id].low
			if c.Start == StartAtEnd {
				at = max(at, m.next.Stable(id)) // or it would get only a part of an open transaction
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
func (m *Machine) onAlterGroup(c *AlterGroup, e *Effects) Result {
	return m.onAlterAttachedGroup(&AlterAttachedGroup{AlterGroup: *c}, e)
}

func (m *Machine) onAlterAttachedGroup(c *AlterAttachedGroup, e *Effects) Result {
	old, r, ok := m.group(c.Name)
	if !ok {
		return r
	}

	spec, err := setting.Group.Alter(&old.Spec, &c.Spec, c.Reset, m.next.clusterVersion)
	if err := cmp.Or(err, m.next.checkFilters(&spec, &old.Spec, &c.Rights)); err != nil {
		return Result{Status: StatusInvalid, Text: err.Error()}
	}

	g := *old
	g.Spec = spec
	starts := m.addedStarts(old, &g)
	plan := m.next.planAttach(c.Name, &g.Spec, c.By, &c.Rights)
	if r, ok := m.groupBytesRoom(old.CreatedBy, m.newPositions(old, starts)*positionBytes+plan.bytes); !ok || m.trial {
		return r
	}

	attacher{m}.apply(plan)
	newTopics := !slices.Equal(g.Spec.Topics, old.Spec.Topics)
	if c.Spec.DeadLetter != "" || newTopics { // both decide what the dead-letter topic gets
		g.DeadLetterBy = c.By
	}

	if g.Spec.DeadLetter != old.Spec.DeadLetter {
		m.flushCursors()
		m.forgetDeadLetters(old)
		if m.forgetDeadLetters(&g) || g.Spec.DeadLetter != "" && old.Spec.Matches(g.Spec.DeadLetterTopic()) {
			m.endDeliveries(&g) // it has consumed that topic, and its position there goes back
		}
	}

	if newTopics {
		m.changeTopics(old, &g, starts)
	}
	if g.DeadLetterBy != old.DeadLetterBy || !setting.Group.Same(&g.Spec, &old.Spec) {
		m.setGroup(&g, e)
	}
	return r
}

// addedStarts returns the first readable offsets of the partitions that g consumes and old never did.
func (m *Machine) addedStarts(old, g *Group) (list []Position) {
	m.next.TopicsOf(&g.Spec, func(t *Topic) bool {
		if old.Spec.Matches(t.Name) {
			return true
		}

		for _, id := range t.Partitions {
			part := m.parts[id]
			if _, known := m.peek(old, part); part.low > 0 && (!known || t.Name == old.Spec.DeadLetterTopic()) {
				list = append(list, Position{id, part.low})
			}
		}
		return true
	})
	return list
}

// changeTopics gives a group its new topics. It keeps its cursors in those that it leaves, so that it continues there
// if it gets them back.
func (m *Machine) changeTopics(old, g *Group, starts []Position) {
	m.next.TopicsOf(&old.Spec, func(t *Topic) bool {
		if !g.Spec.Matches(t.Name) {
			m.dropDetachedLeases(g, t)
		}
		return true
	})
	m.place(g, starts, true)
	m.next.generation++
}

func (m *Machine) onPauseGroup(c *PauseGroup, e *Effects) Result {
	old, r, ok := m.group(c.Name)
	if ok && old.Paused != c.Paused {
		g := *old
		g.Paused = c.Paused
		m.setGroup(&g, e)
	}
	return r
}

func (m *Machine) onResetGroup(c *ResetGroup, e *Effects) Result {
	old, r, ok := m.groupByID(c.Name, c.ID)
	if !ok {
		return r
	}

	r.Resets = old.Resets
	if c.Resets != old.Resets {
		r.Status = StatusConflict
		r.Text = fmt.Sprintf("group %s was reset in the meantime; look at its positions again", c.Name)
		return r
	}

	for _, s := range c.Starts {
		if part := m.parts[s.Partition]; part != nil && !old.Spec.Matches(part.name) {
			return Result{Status: StatusInvalid,
				Text: fmt.Sprintf("group %s does not consume topic %s", c.Name, part.name)}
		}
	}

	if r, ok := m.positionRoom(old.CreatedBy, m.newPositions(old, c.Starts)); !ok || m.trial {
		return r
	}

	g := *old
	m.endDeliveries(&g)
	m.place(&g, c.Starts, false)
	m.setGroup(&g, e)
	r.Resets = g.Resets
	return r
}

// endDeliveries counts a reset: the coordinator of the group starts anew, and no earlier delivery can be settled.
func (m *Machine) endDeliveries(g *Group) {
	g.Resets++
	m.next.TopicsOf(&g.Spec, func(t *Topic) bool {
		m.dropDetachedLeases(g, t)
		return true
	})
}

func (m *Machine) onDeleteGroup(c *DeleteGroup, e *Effects) Result {
	g, r, ok := m.group(c.Name)
	if !ok || m.trial {
		return r
	}

	m.flushCursors()
	m.next.Topics("", func(t *Topic) bool { // it may have consumed any of them
		m.forget(g, t)
		return true
	})

	attacher{m}.forgetGroup(g.Name)
	m.next.groups.delete(g.Name)
	m.usage.dropGroup(g)
	e.Change |= ChangedGroups
	return r
}

// forget drops the cursors of a group in a topic. The cursors of the current entry must be in the view.
func (m *Machine) forget(g *Group, t *Topic) (had bool) {
	for _, id := range t.Partitions {
		key := cursorKey{id, g.ID}
		if c, ok := m.next.cursors.get(key.inTree()); ok {
			m.next.cursors.delete(key.inTree())
			m.usage.forget(key, c)
			had = true
		}
	}
	return had
}

// forgetDeadLetters drops the group's cursors in its dead-letter topic, and reports whether it had any.
func (m *Machine) forgetDeadLetters(g *Group) bool {
	t, ok := m.next.Topic(g.Spec.DeadLetterTopic())
	return ok && m.forget(g, t)
}

// group finds the group that a command names. If ok is false, r is the answer.
func (m *Machine) group(name topic.Name) (g *Group, r Result, ok bool) {
	if g, ok = m.next.Group(name); !ok {
		if _, ok := m.next.KafkaGroup(name); ok {
			return nil, NotNative(name), false
		}
		return nil, Result{Status: StatusNotFound, Text: fmt.Sprintf("no group %q", name)}, false
	}
	return g, Result{Status: StatusOK}, true
}

func (m *Machine) setGroup(g *Group, e *Effects) {
	m.next.groups.set(g.Name, g)
	e.Change |= ChangedGroups
}

// place sets the positions of a group, limited to the range of each partition. It keeps the counters, and those dead
// records that the group does not get again from there. fresh says that the partitions are new to the group.
func (m *Machine) place(g *Group, starts []Position, fresh bool) {
	for _, s := range starts {
		part := m.parts[s.Partition]
		if part == nil || !g.Spec.Matches(part.name) {
			continue
		}

		c := m.cursor(g, part)
		floor := min(max(s.Offset, part.low), part.next)
		if fresh { // records that retention deleted before the group got the topic do not count as lost
			c.Lost, c.start = 0, floor
		}

		*c = Cursor{AckFloor: floor, Lost: c.Lost, Retries: c.Retries, Dead: c.Dead, Replays: c.Replays, edit: c.edit,
			parked: c.parked.without(c.edit, floor, part.next), replays: c.replays.without(c.edit, floor, part.next),
			letters: c.letters.without(c.edit, floor, part.next), start: min(c.start, floor), Skipped: c.Skipped}
	}
}

// peek returns a group's cursor for reading. known is false if the group has none yet.
func (m *Machine) peek(g *Group, part *partition) (c *Cursor, known bool) {
	key := cursorKey{part.id, g.ID}
	if c = m.changedCursors[key]; c != nil {
		return c, true
	}
	if c, known = m.next.cursors.get(key.inTree()); !known {
		c = &Cursor{}
	}
	return c.above(part.low), known
}

// cursor returns a group's cursor for changes by the current entry. flush puts it into the view.
func (m *Machine) cursor(g *Group, part *partition) *Cursor {
	key := cursorKey{part.id, g.ID}
	if c := m.changedCursors[key]; c != nil {
		return c
	}
	c, _ := m.peek(g, part)
	c = c.copy()
	m.changedCursors[key] = c
	return c
}

// flushCursors puts the cursors that the entry changed into the view.
func (m *Machine) flushCursors() {
	if len(m.changedCursors) == 0 {
		return
	}
	for key, c := range m.changedCursors {
		at := key.inTree()
		old, _ := m.next.cursors.get(at)
		m.next.cursors.set(at, c)
		m.usage.replace(key, old, c)
	}
	clear(m.changedCursors)
}
