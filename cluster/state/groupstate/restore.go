package groupstate

import (
	"cmp"

	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// nativeReader reads native groups and their cursors into a view.
type nativeReader struct {
	*GroupView
	endOf func(topic.PartitionID) (next topic.Offset, exists bool)

	ids     map[topic.GroupID]*Group
	lastKey cursorKey    // the key of cursor
	cursor  *Cursor      // the cursor that was read last; nil before the first
	next    topic.Offset // the end of that cursor's partition
	settled topic.Offset // the end of that cursor's last settled range
}

// Reader fills an empty machine from a checkpoint, one item at a time.
type Reader struct {
	nativeReader
	m *Machine

	groupCount, cursorCount uint64 // as the header has announced
	items                   uint64 // the number of items after the header
	begun, counted          bool   // The header was read; so was the final item, which has the count.

	lastKafka    *KafkaGroup
	lastFinished *partitionJobs
}

// NewReader returns a reader for m. The topics must be read first.
func (m *Machine) NewReader() *Reader {
	endOf := func(id topic.PartitionID) (topic.Offset, bool) {
		part := m.parts.Find(id)
		if part == nil {
			return 0, false
		}
		return part.Next(), true
	}
	return &Reader{m: m, GroupView: m.GroupView, endOf: endOf, ids: map[topic.GroupID]*Group{}}
}

// Finish checks that the groups are complete, and rebuilds what follows from them.
func (r *Reader) Finish() error {
	if r.begun && !r.counted {
		return checkpoint.Errorf("the last item of groups is missing")
	}

	err := cmp.Or(
		r.checkQueues(),
		r.checkKafkaConsumers(),
		checkpoint.CheckCount("groups", btree.Len(&r.groups), r.groupCount),
		checkpoint.CheckCount("cursors", btree.Len(&r.cursors), r.cursorCount))
	if err != nil {
		return err
	}

	// A cursor is complete only after the items that follow it.
	for key, c := range btree.Entries(&r.cursors, "") {
		r.indexDeaths(readCursorKey(key), nil, c)
	}
	r.m.usage.rebuild(r.GroupView)
	return nil
}

// ReadGroupItem reads an item of the chunks of groups.
func (r *Reader) ReadGroupItem(c *codec.Cursor) error {
	tag := checkpoint.TagOf(*c)
	switch {
	case r.counted:
		return checkpoint.Errorf("an item after the last one of groups")
	case tag == countTag:
		var count uint64
		r.counted = checkpoint.Read(c, checkpoint.Numbers(&tag, &count)) && count == r.items
		if !r.counted {
			return checkpoint.Errorf("the groups have %d items, but their last item counts %d", r.items, count)
		}
		return nil
	}

	r.items++
	return r.readTaggedGroupItem(c, tag)
}

// readTaggedGroupItem reads an item with this tag.
func (r *nativeReader) readTaggedGroupItem(c *codec.Cursor, tag uint64) error {
	switch {
	case tag == groupTag:
		return r.readGroup(c)
	case tag == CursorTag:
		return r.readCursor(c)
	case r.cursor == nil:
		return checkpoint.Errorf("an item with tag %d comes before the first cursor", tag)
	case tag == skipCountsTag:
		return r.readSkipCounts(c)
	case tag == recentLossTag && r.cursor.recentLoss.records == 0:
		checkpoint.Read(c, r.cursor.recentLoss.item)
		return nil
	case tag == settledTag:
		return r.readSettled(c)
	}
	return r.readRecordItem(c, tag)
}

// ReadGroupsHead reads the first item of the chunks of groups.
func (r *Reader) ReadGroupsHead(c *codec.Cursor) error {
	r.begun = true
	next := (*uint64)(&r.nextGroup)
	if checkpoint.Read(c, checkpoint.Numbers(next, &r.groupCount, &r.cursorCount)) && *next < 2 {
		return checkpoint.Errorf("there is a chunk of groups, although no group was ever created")
	}
	return nil
}

func (r *nativeReader) readGroup(c *codec.Cursor) error {
	g := new(Group)
	if !checkpoint.Read(c, g.item) {
		return nil
	}
	if _, err := topic.ParseName(string(g.Name)); err != nil {
		return checkpoint.Errorf("%w", err)
	}

	// Stored settings have their defaults filled in, so completing them again must change nothing.
	complete := g.Spec
	err := setting.Group.Complete(&complete, format.First)
	if err != nil || !setting.Group.Same(&complete, &g.Spec) {
		return checkpoint.Errorf("group %q: its settings are invalid or incomplete", g.Name)
	}

	if !field.ValidID(g.ID, r.nextGroup) || r.ids[g.ID] != nil || r.cursor != nil ||
		!btree.Append(&r.groups, g.Name, g) {
		return checkpoint.Errorf("group %q with id %d: it is out of order, or it is there already", g.Name, g.ID)
	}

	r.indexDeadLetterTopic(g)
	r.ids[g.ID] = g
	return nil
}

func (r *nativeReader) readCursor(c *codec.Cursor) error {
	key := cursorKey{}
	cur := &Cursor{edit: new(edit)}
	if !checkpoint.Read(c, cur.item(&key)) {
		return nil
	}

	next, exists := r.endOf(key.partition)
	g := r.ids[key.group]
	if !exists || g == nil || cur.AckFloor > next || !btree.Append(&r.cursors, key.treeKey(), cur) {
		return checkpoint.Errorf("group %d at record %d of partition %d: one of them is not there, or it is out of order",
			key.group, cur.AckFloor, key.partition)
	}

	r.lastKey = key
	r.cursor = cur
	r.next = next
	r.settled = cur.AckFloor
	return nil
}

// readSettled reads settled ranges of the last cursor. They must not touch the ack floor or each other, so that each
// state has only one encoding.
func (r *nativeReader) readSettled(c *codec.Cursor) error {
	var packed []byte
	checkpoint.Read(c, settledItem(&packed))
	pairs := codec.NewCursor(packed)
	if c.Err() == nil && !pairs.More() {
		return checkpoint.Errorf("no range of settled records")
	}

	for pairs.More() {
		// Each pair is the gap since the previous range, and the length of this one.
		from := r.settled + topic.Offset(pairs.UintMax(settledAheadMax))
		end := from + topic.Offset(pairs.UintMax(settledAheadMax))
		if err := pairs.Err(); err != nil {
			return checkpoint.Errorf("settled records: %w", err)
		}
		if from == r.settled || end == from || end > r.next || end-r.cursor.AckFloor > settledAheadMax {
			return checkpoint.Errorf("records %d to %d of partition %d cannot be settled after %d", from, end,
				r.lastKey.partition, r.settled)
		}

		r.cursor.settle(from, end)
		r.settled = end
	}

	return nil
}

// readRecordItem reads what the last cursor knows about a single record.
func (r *nativeReader) readRecordItem(c *codec.Cursor, tag uint64) error {
	cur := r.cursor
	unsettled := func(at topic.Offset) bool { return !cur.Settled(at) && at < r.next }
	switch tag {
	case replayTag:
		return readRecord(c, tag, (*pendingReplay).Fields, cur.settledOnce, &cur.replays, cur.edit)
	case AttemptTag:
		return readRecord(c, tag, (*Attempt).Fields, unsettled, &cur.attempts, cur.edit)
	case interruptedTag:
		return readRecord(c, tag, (*interruption).Fields, unsettled, &cur.interrupted, cur.edit)
	case parkedTag: // A parked record may also wait for a replay that came from a dead letter.
		return readRecord(c, tag, (*ParkedRecord).Fields, cur.settledOnce, &cur.parked, cur.edit)
	case holderTag:
		return readRecord(c, tag, (*Holder).Fields, unsettled, &cur.holders, cur.edit)
	case deadLetterTag:
		return readRecord(c, tag, (*deadLetterRef).Fields, cur.settledOnce, &cur.deadLetters, cur.edit)
	}

	c.Fail(codec.ErrCount)
	return nil
}

// readRecord reads an item about a record and appends it to a list. allowed says which records may have such an item.
func readRecord[T sized](c *codec.Cursor, tag uint64, fields func(*T, *codec.Fields), allowed func(topic.Offset) bool,
	list **sparse[T], e *edit) error {
	var at topic.Offset
	var value T
	if !checkpoint.Read(c, recordItem(tag, &at, func(f *codec.Fields) { fields(&value, f) })) {
		return nil
	}
	if !allowed(at) || (*list).len() > 0 && at <= (*list).last() {
		return checkpoint.Errorf("record %d cannot have an item with tag %d, or it is out of order", at, tag)
	}

	*list = sparseWith(*list, e, at, value)
	return nil
}

// readSkipCounts reads the counts of the last cursor. A cursor without counts has no such item, so a checkpoint of
// cluster version 1 has none.
func (r *nativeReader) readSkipCounts(c *codec.Cursor) error {
	var counts, none SkipCounts
	if !checkpoint.Read(c, counts.item) {
		return nil
	}
	if counts == none || r.cursor.Skipped != none {
		return checkpoint.Errorf("the counts of skipped records of group %d are empty or repeated", r.lastKey.group)
	}

	r.cursor.Skipped = counts
	return nil
}
