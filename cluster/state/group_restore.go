package state

import (
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// restoredGroups is the progress of reading the groups.
type restoredGroups struct {
	ids     map[GroupID]*Group
	lastKey cursorKey    // the key of cursor
	cursor  *Cursor      // the cursor that was read last; nil before the first
	settled topic.Offset // the end of that cursor's last settled range
	items   uint64       // the number of items after the header
	counted bool         // The final item, which has the count, was read.
}

// readGroupItem reads an item of the chunks of groups.
func (gm *groupMachine) readGroupItem(r *restorer, c *codec.Cursor) error {
	tag := tagOf(*c)
	switch {
	case r.groups.counted:
		return checkpointError("an item after the last one of groups")
	case tag == countTag:
		var count uint64
		r.groups.counted = read(c, numbers(&tag, &count)) && count == r.groups.items
		if !r.groups.counted {
			return checkpointError("the groups have %d items, but their last item counts %d", r.groups.items, count)
		}
		return nil
	}

	r.groups.items++
	return gm.readTaggedGroupItem(r, c, tag)
}

// readTaggedGroupItem reads an item with this tag.
func (gm *groupMachine) readTaggedGroupItem(r *restorer, c *codec.Cursor, tag uint64) error {
	switch {
	case tag == groupTag:
		return gm.readGroup(r, c)
	case tag == cursorTag:
		return gm.readCursor(r, c)
	case r.groups.cursor == nil:
		return checkpointError("an item with tag %d comes before the first cursor", tag)
	case tag == skipCountsTag:
		return gm.readSkipCounts(r, c)
	case tag == recentLossTag && r.groups.cursor.recentLoss.records == 0:
		read(c, r.groups.cursor.recentLoss.item)
		return nil
	case tag == settledTag:
		return gm.readSettled(r, c)
	}
	return gm.readRecordItem(r, c, tag)
}

func (gm *groupMachine) readGroupsHead(r *restorer, c *codec.Cursor) error {
	r.groups = &restoredGroups{ids: map[GroupID]*Group{}}
	next := (*uint64)(&gm.nextGroup)
	if read(c, numbers(next, &r.wantOptional.groups, &r.wantOptional.cursors)) && *next < 2 {
		return checkpointError("there is a chunk of groups, although no group was ever created")
	}
	return nil
}

func (gm *groupMachine) readGroup(r *restorer, c *codec.Cursor) error {
	g := new(Group)
	if !read(c, g.item) {
		return nil
	}
	if _, err := topic.ParseName(string(g.Name)); err != nil {
		return checkpointError("%w", err)
	}

	// Stored settings have their defaults filled in, so completing them again must change nothing.
	complete := g.Spec
	err := setting.Group.Complete(&complete, format.First)
	if err != nil || !setting.Group.Same(&complete, &g.Spec) {
		return checkpointError("group %q: its settings are invalid or incomplete", g.Name)
	}

	groups := r.groups
	if !validID(g.ID, gm.nextGroup) || groups.ids[g.ID] != nil || groups.cursor != nil ||
		!btree.Append(&gm.groups, g.Name, g) {
		return checkpointError("group %q with id %d: it is out of order, or it is there already", g.Name, g.ID)
	}

	groups.ids[g.ID] = g
	return nil
}

func (gm *groupMachine) readCursor(r *restorer, c *codec.Cursor) error {
	key := cursorKey{}
	cur := &Cursor{edit: new(edit)}
	if !read(c, cur.item(&key)) {
		return nil
	}

	groups := r.groups
	part := gm.m.parts[key.partition]
	g := groups.ids[key.group]
	if part == nil || g == nil || cur.AckFloor > part.next || !btree.Append(&gm.cursors, key.treeKey(), cur) {
		return checkpointError("group %d at record %d of partition %d: one of them is not there, or it is out of order",
			key.group, cur.AckFloor, key.partition)
	}

	groups.lastKey = key
	groups.cursor = cur
	groups.settled = cur.AckFloor
	return nil
}

// readSettled reads settled ranges of the last cursor. They must not touch the ack floor or each other, so that each
// state has only one encoding.
func (gm *groupMachine) readSettled(r *restorer, c *codec.Cursor) error {
	var packed []byte
	read(c, settledItem(&packed))
	pairs := codec.NewCursor(packed)
	groups := r.groups
	next := gm.m.parts[r.groups.lastKey.partition].next
	if c.Err() == nil && !pairs.More() {
		return checkpointError("no range of settled records")
	}

	for pairs.More() {
		// Each pair is the gap since the previous range, and the length of this one.
		from := groups.settled + topic.Offset(pairs.UintMax(settledAheadMax))
		end := from + topic.Offset(pairs.UintMax(settledAheadMax))
		if err := pairs.Err(); err != nil {
			return checkpointError("settled records: %w", err)
		}
		if from == groups.settled || end == from || end > next || end-groups.cursor.AckFloor > settledAheadMax {
			return checkpointError("records %d to %d of partition %d cannot be settled after %d", from, end,
				groups.lastKey.partition, groups.settled)
		}

		groups.cursor.settle(from, end)
		groups.settled = end
	}

	return nil
}

// readRecordItem reads what the last cursor knows about a single record.
func (gm *groupMachine) readRecordItem(r *restorer, c *codec.Cursor, tag uint64) error {
	cur := r.groups.cursor
	next := gm.m.parts[r.groups.lastKey.partition].next
	unsettled := func(at topic.Offset) bool { return !cur.Settled(at) && at < next }
	switch tag {
	case replayTag:
		return readRecord(c, tag, (*pendingReplay).fields, cur.settledOnce, &cur.replays, cur.edit)
	case attemptTag:
		return readRecord(c, tag, (*Attempt).fields, unsettled, &cur.attempts, cur.edit)
	case interruptedTag:
		return readRecord(c, tag, (*interruption).fields, unsettled, &cur.interrupted, cur.edit)
	case parkedTag: // A parked record may also wait for a replay that came from a dead letter.
		return readRecord(c, tag, (*ParkedRecord).fields, cur.settledOnce, &cur.parked, cur.edit)
	case holderTag:
		return readRecord(c, tag, (*Holder).fields, unsettled, &cur.holders, cur.edit)
	case deadLetterTag:
		return readRecord(c, tag, (*deadLetterRef).fields, cur.settledOnce, &cur.deadLetters, cur.edit)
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

	*list = sparseWith(*list, e, at, value)
	return nil
}

// readSkipCounts reads the counts of the last cursor. A cursor without counts has no such item, so a checkpoint of
// cluster version 1 has none.
func (gm *groupMachine) readSkipCounts(r *restorer, c *codec.Cursor) error {
	var counts, none SkipCounts
	if !read(c, counts.item) {
		return nil
	}
	if counts == none || r.groups.cursor.Skipped != none {
		return checkpointError("the counts of skipped records of group %d are empty or repeated", r.groups.lastKey.group)
	}

	r.groups.cursor.Skipped = counts
	return nil
}
