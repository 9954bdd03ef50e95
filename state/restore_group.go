package state

import (
	"github.com/waxwing-mq/waxwing/protocol/codec"
	"github.com/waxwing-mq/waxwing/topic"
)

// restoredGroups counts what is still missing of the groups.
type restoredGroups struct {
	groups, cursors uint64
	lastName        string
	ids             map[GroupID]*Group
	lastKey         cursorKey
	cursor          *Cursor // of the last item; nil = none yet
	settled         topic.Offset
	items           uint64
	counted         bool
}

// group reads an item of the chunks of groups.
func (r *restorer) group(c *codec.Cursor) error {
	if r.groups == nil {
		return r.groupsHead(c)
	}
	tag := tagOf(*c)
	switch {
	case r.groups.counted:
		return checkpointError("an item after the last one of groups")
	case tag == countTag:
		var count uint64
		if r.groups.counted = read(c, numbers(&tag, &count)) && count == r.groups.items; !r.groups.counted {
			return checkpointError("%d items of groups are not all", r.groups.items)
		}
		return nil
	}
	r.groups.items++
	return r.ofGroup(c, tag)
}

// ofGroup reads an item with this tag.
func (r *restorer) ofGroup(c *codec.Cursor, tag uint64) error {
	switch {
	case tag == groupTag:
		return r.newGroup(c)
	case tag == cursorTag:
		return r.newCursor(c)
	case r.groups.cursor == nil:
		return checkpointError("item %d of a cursor without a cursor", tag)
	case tag == settledTag:
		return r.settled(c)
	case tag == attemptTag:
		return r.attempt(c)
	case tag == parkedTag:
		return r.parked(c)
	case tag == replayTag:
		return r.replay(c)
	case tag == holderTag:
		return r.holder(c)
	}
	c.Fail(codec.ErrCount)
	return nil
}

func (r *restorer) groupsHead(c *codec.Cursor) error {
	r.groups = &restoredGroups{ids: map[GroupID]*Group{}}
	next := (*uint64)(&r.m.next.nextGroup)
	if read(c, numbers(next, &r.groups.groups, &r.groups.cursors)) && *next < 2 {
		return checkpointError("a chunk of groups, and there never was one")
	}
	return nil
}

func (r *restorer) newGroup(c *codec.Cursor) error {
	g := new(Group)
	if !read(c, g.item) {
		return nil
	}
	if _, err := topic.ParseName(string(g.Name)); err != nil {
		return checkpointError("%w", err)
	}
	if fault := GroupProblem(&g.Spec); fault != "" {
		return checkpointError("group %q: %s", g.Name, fault)
	}
	at := r.groups
	if string(g.Name) <= at.lastName || !validID(g.ID, r.m.next.nextGroup) || at.ids[g.ID] != nil ||
		at.groups == 0 || at.cursor != nil {
		return checkpointError("group %q with id %d: it is out of order, or it is there already", g.Name, g.ID)
	}
	at.groups--
	at.lastName, at.ids[g.ID] = string(g.Name), g
	r.m.next.groups, _, _ = r.m.next.groups.Insert([]byte(g.Name), g)
	return nil
}

func (r *restorer) newCursor(c *codec.Cursor) error {
	key, cur := cursorKey{}, &Cursor{edit: new(edit)}
	if !read(c, cur.item(&key)) {
		return nil
	}
	at, part := r.groups, r.m.parts[key.partition]
	g := at.ids[key.group]
	if part == nil || g == nil || !g.Spec.Matches(part.name) && part.name != g.Spec.DeadLetterTopic() ||
		cur.AckFloor > part.next || at.cursors == 0 || !at.lastKey.before(key) {
		return checkpointError("group %d at record %d of partition %d: one of them is not there, or it is out of order",
			key.group, cur.AckFloor, key.partition)
	}
	at.cursors--
	at.lastKey, at.cursor, at.settled = key, cur, cur.AckFloor
	r.cursors.Insert(key.bytes(), cur)
	return nil
}

// settled reads ranges. They must not touch the ack floor or each other, so that equal states make equal chunks.
func (r *restorer) settled(c *codec.Cursor) error {
	var packed []byte
	read(c, settledItem(&packed))
	pairs := codec.NewCursor(packed)
	at, next := r.groups, r.m.parts[r.groups.lastKey.partition].next
	if c.Err() == nil && !pairs.More() {
		return checkpointError("no range of settled records")
	}
	for pairs.More() {
		from := at.settled + topic.Offset(pairs.UintMax(settledAheadMax))
		end := from + topic.Offset(pairs.UintMax(settledAheadMax))
		if err := pairs.Err(); err != nil {
			return checkpointError("settled records: %w", err)
		}
		if from == at.settled || end == from || end > next || end-at.cursor.AckFloor > settledAheadMax {
			return checkpointError("records %d to %d of partition %d cannot be settled after %d", from, end,
				at.lastKey.partition, at.settled)
		}
		at.cursor.settle(from, end)
		at.settled = end
	}
	return nil
}

func (r *restorer) replay(c *codec.Cursor) error {
	var at topic.Offset
	if !read(c, recordItem(replayTag, &at, replayMark{}.fields)) {
		return nil
	}
	cur := r.groups.cursor
	if !cur.settledOnce(at) || !isAbove(cur.replays, at) {
		return checkpointError("record %d was not settled, or it is out of order", at)
	}
	cur.replays = cur.replays.with(cur.edit, at, replayMark{})
	return nil
}

func (r *restorer) attempt(c *codec.Cursor) error {
	at, a := topic.Offset(0), Attempt{}
	if !read(c, recordItem(attemptTag, &at, a.fields)) {
		return nil
	}
	cur := r.groups.cursor
	if a.Count == 0 || cur.Settled(at) || at >= r.m.parts[r.groups.lastKey.partition].next ||
		!isAbove(cur.attempts, at) {
		return checkpointError("record %d was not delivered, or it is out of order", at)
	}
	cur.attempts = cur.attempts.with(cur.edit, at, a)
	return nil
}

func (r *restorer) parked(c *codec.Cursor) error {
	at, p := topic.Offset(0), ParkedRecord{}
	if !read(c, recordItem(parkedTag, &at, p.fields)) {
		return nil
	}
	cur := r.groups.cursor
	if !cur.Settled(at) || !isAbove(cur.parked, at) {
		return checkpointError("record %d was not parked, or is out of order", at)
	}
	cur.parked = cur.parked.with(cur.edit, at, p)
	return nil
}

func (r *restorer) holder(c *codec.Cursor) error {
	at, h := topic.Offset(0), Holder{}
	if !read(c, recordItem(holderTag, &at, h.fields)) {
		return nil
	}
	cur := r.groups.cursor
	if cur.Settled(at) || at >= r.m.parts[r.groups.lastKey.partition].next || !isAbove(cur.holders, at) {
		return checkpointError("record %d cannot be leased, or it is out of order", at)
	}
	cur.holders = cur.holders.with(cur.edit, at, h)
	return nil
}

// end reports missing items.
func (g *restoredGroups) end() error {
	if g != nil && (g.groups > 0 || g.cursors > 0 || !g.counted) {
		return checkpointError("%d groups and %d of their positions are missing, or the last item", g.groups, g.cursors)
	}
	return nil
}

// isAbove reports whether at is above everything in s.
func isAbove[T sized](s *sparse[T], at topic.Offset) bool { return s.len() == 0 || s.last() < at }
