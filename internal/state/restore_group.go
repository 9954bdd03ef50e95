package state

import (
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// restoredGroups is the progress of reading the groups.
type restoredGroups struct {
	ids     map[GroupID]*Group
	lastKey cursorKey
	cursor  *Cursor // of the last item; nil = none yet
	settled topic.Offset
	items   uint64
	counted bool
}

// group reads an item of the chunks of groups.
func (r *restorer) group(c *codec.Cursor) error {
	tag := tagOf(*c)
	switch {
	case r.groups.counted:
		return checkpointError("an item after the last one of groups")
	case tag == countTag:
		var count uint64
		r.groups.counted = read(c, numbers(&tag, &count)) && count == r.groups.items
		if !r.groups.counted {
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
	case tag == skipCountsTag:
		return r.skipCounts(c)
	case tag == settledTag:
		return r.settled(c)
	}
	return r.record(c, tag)
}

func (r *restorer) groupsHead(c *codec.Cursor) error {
	r.groups = &restoredGroups{ids: map[GroupID]*Group{}}
	next := (*uint64)(&r.m.next.nextGroup)
	if read(c, numbers(next, &r.wantOptional.groups, &r.wantOptional.cursors)) && *next < 2 {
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
	if complete := g.Spec; setting.Group.Complete(&complete, format.First) != nil ||
		!setting.Group.Same(&complete, &g.Spec) {
		return checkpointError("group %q: its settings are invalid or incomplete", g.Name)
	}

	at := r.groups
	if !validID(g.ID, r.m.next.nextGroup) || at.ids[g.ID] != nil || at.cursor != nil ||
		!r.m.next.groups.append(g.Name, g) {
		return checkpointError("group %q with id %d: it is out of order, or it is there already", g.Name, g.ID)
	}

	at.ids[g.ID] = g
	return nil
}

func (r *restorer) newCursor(c *codec.Cursor) error {
	key := cursorKey{}
	cur := &Cursor{edit: new(edit)}
	if !read(c, cur.item(&key)) {
		return nil
	}

	at := r.groups
	part := r.m.parts[key.partition]
	g := at.ids[key.group]
	if part == nil || g == nil || cur.AckFloor > part.next || !r.m.next.cursors.append(key.inTree(), cur) {
		return checkpointError("group %d at record %d of partition %d: one of them is not there, or it is out of order",
			key.group, cur.AckFloor, key.partition)
	}

	at.lastKey = key
	at.cursor = cur
	at.settled = cur.AckFloor
	return nil
}

// settled reads ranges. They must not touch the ack floor or each other, so that equal states make equal chunks.
func (r *restorer) settled(c *codec.Cursor) error {
	var packed []byte
	read(c, settledItem(&packed))
	pairs := codec.NewCursor(packed)
	at := r.groups
	next := r.m.parts[r.groups.lastKey.partition].next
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

// record reads what the last cursor knows about a single record.
func (r *restorer) record(c *codec.Cursor, tag uint64) error {
	cur := r.groups.cursor
	next := r.m.parts[r.groups.lastKey.partition].next
	unsettled := func(at topic.Offset) bool { return !cur.Settled(at) && at < next }
	switch tag {
	case replayTag:
		return readRecord(c, tag, (*replayMark).fields, cur.settledOnce, &cur.replays, cur.edit)
	case attemptTag:
		return readRecord(c, tag, (*Attempt).fields, unsettled, &cur.attempts, cur.edit)
	case parkedTag:
		return readRecord(c, tag, (*ParkedRecord).fields, cur.Settled, &cur.parked, cur.edit)
	case holderTag:
		return readRecord(c, tag, (*Holder).fields, unsettled, &cur.holders, cur.edit)
	case letterTag:
		return readRecord(c, tag, (*letterAt).fields, cur.settledOnce, &cur.letters, cur.edit)
	}

	c.Fail(codec.ErrCount)
	return nil
}

// readRecord reads an item about a record and appends it to a list. allowed says which records may have such an item.
func readRecord[T sized](c *codec.Cursor, tag uint64, fields func(*T, *codec.Fields), allowed func(topic.Offset) bool,
	list **sparse[T], e *edit) error {
	var at topic.Offset
	var value T
	if !read(c, recordItem(tag, &at, func(f *codec.Fields) { fields(&value, f) })) {
		return nil
	}
	if !allowed(at) || (*list).len() > 0 && at <= (*list).last() {
		return checkpointError("record %d cannot have an item with tag %d, or it is out of order", at, tag)
	}
	*list = (*list).with(e, at, value)
	return nil
}
