package groupstate

import (
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// usage counts what the groups of each identity use. It follows from the view, so checkpoints do not store it.
type usage struct {
	groups, groupBytes *apply.Counter

	uses  map[topic.GroupID]*groupUse
	grown []*groupUse // the groups for which the current entry has reserved memory
}

// groupUse is what one group uses of the limits.
type groupUse struct {
	owner   string
	cursors map[topic.PartitionID]struct{} // the partitions in which the group has a cursor in the view

	records int // the sum of Cursor.RecordBytes over the group's cursors in the view
	growth  int // the bytes that the current entry has reserved on top of that
}

func (u *usage) addGroup(g *Group) {
	u.groups.Add(g.CreatedBy, 1)
	u.uses[g.ID] = &groupUse{owner: g.CreatedBy, cursors: map[topic.PartitionID]struct{}{}}
}

func (u *usage) dropGroup(g *Group) {
	u.groups.Add(g.CreatedBy, -1)
	delete(u.uses, g.ID)
}

// replaceCursor counts a cursor in place of the old one; old is nil if there was none.
func (u *usage) replaceCursor(key cursorKey, old, c *Cursor) {
	use := u.uses[key.group]
	bytes := c.RecordBytes()
	if old != nil {
		bytes -= old.RecordBytes()
	} else {
		use.cursors[key.partition] = struct{}{}
		u.groupBytes.Add(use.owner, positionBytes)
	}
	use.records += bytes
	u.groupBytes.Add(use.owner, bytes)
}

// dropCursor stops counting a cursor.
func (u *usage) dropCursor(key cursorKey, c *Cursor) {
	use := u.uses[key.group]
	bytes := c.RecordBytes()
	delete(use.cursors, key.partition)
	use.records -= bytes
	u.groupBytes.Add(use.owner, -bytes-positionBytes)
}

// endEntry clears the reservations of the entry, because its cursors are counted by now.
func (u *usage) endEntry() {
	for _, use := range u.grown {
		use.growth = 0
	}
	clear(u.grown)
	u.grown = u.grown[:0]
}

// rebuild counts everything in a restored state. It must arrive at the counts of a replica that has applied every
// entry, or the two would refuse different commands.
func (u *usage) rebuild(v *GroupView) {
	for g := range v.Groups("") {
		u.addGroup(g)
	}

	for g := range v.KafkaGroups("") {
		u.countKafkaGroup(g, 1)
	}

	for a := range btree.All(&v.attachments.byQueue) {
		creator, _ := v.GroupCreator(a.Group)
		u.groupBytes.Add(creator, a.bytes())
	}

	for history := range btree.All(&v.attachments.histories) {
		creator, _ := v.GroupCreator(history.group)
		u.groupBytes.Add(creator, history.bytes())
	}

	for finished := range btree.All(&v.attachments.finished) {
		p, _ := v.Partition(finished.partition)
		u.groupBytes.Add(v.TopicByIncarnation(p.Incarnation).CreatedBy, finished.bytes())
	}

	for chunk := range btree.All(&v.positions) {
		u.groupBytes.Add(chunk.By, chunk.bytes())
	}

	// Cursors come after the groups, because they are charged to the group's entry in uses.
	for key, c := range btree.Entries(&v.cursors, "") {
		u.replaceCursor(readCursorKey(key), nil, c)
	}
}

// countKafkaGroup counts a Kafka group: n is 1 when it is added, -1 when it is removed.
func (u *usage) countKafkaGroup(g *KafkaGroup, n int) {
	u.groups.Add(g.CreatedBy, n)
	u.groupBytes.Add(g.CreatedBy, n*g.bytes)
}

// checkGroupBytes checks whether the groups of an identity may use more memory.
func (k *Checker) checkGroupBytes(by string, bytes int) (apply.Result, bool) {
	return k.groupBytes.Check(by, bytes, k.limits.GroupBytes, k.limits.PrincipalGroupBytes,
		apply.LimitGroupBytes, "bytes of group state")
}

// checkGroupShare checks whether a group that holds some bytes may take more from the share of its creator.
//
// An admin often creates the groups of all teams. So a group may hold only as much as stays free in that share: a full
// group has half of it, and smaller ones can always grow. A very small group is never refused.
func (k *Checker) checkGroupShare(limits *apply.Limits, name topic.Name, creator string, held,
	growth int) (apply.Result, bool) {
	if !k.Has(feature.GroupShares) || growth <= 0 {
		return k.checkGroupBytes(creator, growth)
	}

	size := held + growth
	if size <= min(k.limits.PrincipalGroupBytes/k.limits.Groups, smallGroupBytes) {
		return apply.Result{}, true
	}

	_, _, ok := k.groupBytes.Allows(creator, growth+size, limits.GroupBytes, limits.PrincipalGroupBytes)
	if !ok {
		return apply.LimitReached(apply.LimitGroupBytes,
			"group %s has %d bytes of state, and must leave as much free for the other "+
				"groups of %s; settle its older records, purge its dead ones, or give the nodes more memory", name, held,
			creator), false
	}
	return apply.Result{}, true
}

// smallGroupBytes is enough for a few cursors and some dozen retries.
const smallGroupBytes = 4 << 10

// groupGrowth is memory that a command wants to add to a group.
type groupGrowth struct {
	recordBytes int // for single records
	cursorBytes int // for new cursors

	// finishes says that the command finishes work, as an acknowledgement does, or lets it be finished. Refusing that
	// would repeat jobs and keep the group full, so it may exceed the limits by half.
	finishes bool
}

// reserveGroupBytes checks whether a native group may use more memory. Changed cursors are counted only when the entry
// ends. So the memory is reserved until then, or the commands of one entry could exceed the limit together.
func (m *Machine) reserveGroupBytes(g *Group, want groupGrowth) (apply.Result, bool) {
	bytes := want.recordBytes + want.cursorBytes
	if r, ok := m.checkGrowth(g, want); !ok || bytes == 0 {
		return r, ok
	}

	use := m.usage.uses[g.ID]
	if use.growth == 0 {
		m.usage.grown = append(m.usage.grown, use)
	}
	use.growth += bytes
	return apply.Result{}, true
}

// checkGrowth checks whether a native group may use more memory.
func (k *Checker) checkGrowth(g *Group, want groupGrowth) (apply.Result, bool) {
	bytes := want.recordBytes + want.cursorBytes
	if bytes == 0 {
		return apply.Result{}, true
	}

	limits := *k.limits
	if want.finishes && k.Has(feature.GroupShares) {
		limits.OneGroupBytes += limits.OneGroupBytes / 2
		limits.PrincipalGroupBytes += limits.PrincipalGroupBytes / 2
		limits.GroupBytes += limits.GroupBytes / 2
	}

	use := k.useOf(g.ID)
	if want.recordBytes > 0 && use.records+use.growth+want.recordBytes > limits.OneGroupBytes {
		return apply.LimitReached(apply.LimitGroupBytes,
			"at most %d bytes for records of group %s that failed, are parked, or were settled out of order; settle "+
				"older ones first", k.limits.OneGroupBytes, g.Name), false
	}

	held := use.records + len(use.cursors)*positionBytes
	return k.checkGroupShare(&limits, g.Name, use.owner, held, use.growth+bytes)
}

// newPositions counts the partitions among starts in which the group has no cursor yet.
func (k *Checker) newPositions(g *Group, starts []topic.Position) (n int) {
	for _, s := range starts {
		if part := k.parts.Find(s.Partition); part != nil {
			if _, known := k.peekCursor(g, part); !known {
				n++
			}
		}
	}
	return n
}

// Uses returns the use of the limits of groups.
func (m *Machine) Uses() []apply.Use {
	return []apply.Use{
		m.groupCounts.Use(apply.LimitGroups, m.limits.Groups, apply.IdentityLimit(m.limits.Groups)),
		m.groupBytes.Use(apply.LimitGroupBytes, m.limits.GroupBytes, m.limits.PrincipalGroupBytes),
	}
}
