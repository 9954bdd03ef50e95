package groupstate

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// The positions of the groups in a removed topic travel to its import as chunks. A chunk has whole items, as a chunk of
// a checkpoint does. The items name partitions by their former ids:
//
//	+------+-------------+---------------------------------------+---------------+
//	| head | groups, by  | cursors by partition and group, with  | Kafka offsets |
//	|      | name        | their details (checkpoint.go)         |               |
//	+------+-------------+---------------------------------------+---------------+

// PositionsChunkBytesMax is the largest chunk of positions.
const PositionsChunkBytesMax = 2 * checkpoint.ChunkBytes

// formerOffsetTag marks a Kafka offset among the items of cursors.
const formerOffsetTag = 64

// formerGroupsMax is the most groups that one import can place.
const formerGroupsMax = 100_000

// positionsHead describes the removed topic.
type positionsHead struct {
	chunks, groups    int
	queue, unreviewed bool
	partitions        []topic.PartitionID
	otherEnds         []topic.Position // the ends of the partitions of other topics in which pruned groups have cursors
}

func (h *positionsHead) item(f *codec.Fields) {
	codec.UintMax(f, &h.chunks, 1<<30)
	codec.UintMax(f, &h.groups, formerGroupsMax)
	f.Bool(&h.queue)
	f.Bool(&h.unreviewed)
	codec.List(f, &h.partitions, setting.PartitionsMax, codec.Uint[topic.PartitionID])
	codec.Packed(f, &h.otherEnds, field.PositionsMax, field.Position)
}

// formerGroup is a group that used the removed topic.
type formerGroup struct {
	name      topic.Name
	id        topic.GroupID // 0 for a Kafka group
	createdMs int64

	// The creation time identifies the dead-letter topic even if it has been removed and restored, too.
	deadLetter          topic.Name
	deadLetterCreatedMs int64
	deadLetterSpec      protocol.TopicSpec
	linked              bool // as View.IsLinked says of the removed topic

	attached   bool
	attachment Attachment // without its names and its identity
	lasting    bool       // as in groupHistory

	pruned *prunedGroup // nil unless the group was pruned after the removal of the topic
}

func (g *formerGroup) item(f *codec.Fields) {
	codec.Str(f, &g.name, topic.MaxBytes)
	codec.Uint(f, &g.id)
	codec.UintMax(f, &g.createdMs, field.TimeMsMax)
	codec.Str(f, &g.deadLetter, topic.MaxBytes)
	codec.UintMax(f, &g.deadLetterCreatedMs, field.TimeMsMax)
	setting.Topic.Fields(f, &g.deadLetterSpec, nil)
	f.Bool(&g.linked)
	f.Bool(&g.attached)
	g.attachment.committerFields(f)
	f.Bool(&g.lasting)

	if f.Reading() && !f.Missing() {
		g.pruned = new(prunedGroup)
	}
	if g.pruned != nil {
		g.pruned.Fields(f)
	}
}

func (o *CommittedOffset) formerItem(group *topic.Name) checkpoint.Item {
	return func(f *codec.Fields) {
		checkpoint.Tag(f, formerOffsetTag)
		codec.Str(f, group, topic.MaxBytes)
		f.Bool(&o.consumed)
		o.Fields(f)
	}
}

// ExportPositions returns the positions and attachments of all groups in a topic, as the chunks for StagePositions.
// Equal states give equal chunks. Leases, and offsets in open transactions, are left out.
//
// BeforeRemoval has, for dead-letter topics that are gone already, the last state with that topic. It may lack any.
// pruned names groups that were pruned later. Those that use the topic are exported whole, so that they can return.
func (v *GroupView) ExportPositions(t *topicstate.Topic, beforeRemoval map[topic.Name]*GroupView,
	pruned ...topic.Name) [][]byte {
	chunks := [][]byte{nil} // The head is filled in last, because it counts the chunks.
	version := format.Checkpoint.Newest()
	headerBytes := len(format.Checkpoint.AppendHeader(nil, version)) + 1 // with the kind
	w := checkpoint.NewWriter(version, func(chunk []byte) bool {
		if len(chunk) > headerBytes {
			chunks = append(chunks, bytes.Clone(chunk[headerBytes:]))
		}
		return true
	})
	w.Begin(checkpoint.Positions)

	keys := v.cursorKeys(t)
	groups := v.formerGroups(t, keys)
	native := map[topic.GroupID]*Group{}
	whole := map[topic.GroupID]bool{}
	for _, former := range groups {
		g, isNative := v.Group(former.name)
		if isNative && UsesTopic(&g.Spec, t.Name) && slices.Contains(pruned, g.Name) {
			former.pruned = v.exportPruned(g)
			whole[g.ID] = former.pruned != nil
		}

		if deadLetters, ok := cmp.Or(beforeRemoval[former.deadLetter], v).Topic(former.deadLetter); ok {
			former.deadLetterCreatedMs = deadLetters.CreatedMs
			former.deadLetterSpec = deadLetters.Spec
		}

		w.Add(former.item)
		native[former.id] = g
	}

	otherKeys, otherEnds := v.cursorsOutside(t, whole)
	keys = append(keys, otherKeys...)
	slices.SortFunc(keys, func(a, b cursorKey) int { return strings.Compare(a.treeKey(), b.treeKey()) })

	for _, key := range keys {
		g := native[key.group]
		withDeadLetters := cmp.Or(beforeRemoval[g.Spec.DeadLetterTopic()], v)
		v.exportedCursor(g, key.partition, withDeadLetters).writeItems(w, key)
	}

	for _, former := range groups {
		if g, ok := v.KafkaGroup(former.name); ok {
			for _, o := range g.offsetsIn(t) {
				w.Add(o.formerItem(&g.Name))
			}
		}
	}
	w.Flush()

	head := positionsHead{chunks: len(chunks), groups: len(groups), queue: t.Spec.Queue,
		unreviewed: v.AwaitsReview(t.Name), partitions: t.Partitions, otherEnds: otherEnds}
	chunks[0] = codec.AppendStruct(nil, head.item)

	return chunks
}

// cursorKeys returns the keys of the stored cursors in a topic, in order.
func (v *GroupView) cursorKeys(t *topicstate.Topic) (keys []cursorKey) {
	for _, id := range t.Partitions {
		for treeKey := range btree.Entries(&v.cursors, cursorKey{partition: id}.treeKey()) {
			key := readCursorKey(treeKey)
			if key.partition != id {
				break
			}
			keys = append(keys, key)
		}
	}

	return keys
}

// cursorsOutside returns the keys of some groups' cursors in all topics but t, and the ends of their partitions. Beyond
// PositionsMax partitions, a group starts at the first record.
func (v *GroupView) cursorsOutside(t *topicstate.Topic, groups map[topic.GroupID]bool) (keys []cursorKey,
	ends []topic.Position) {
	for treeKey := range btree.Entries(&v.cursors, "") {
		key := readCursorKey(treeKey)
		p, _ := v.Partition(key.partition)
		if !groups[key.group] || p.Incarnation == t.Incarnation {
			continue
		}

		if len(ends) == 0 || ends[len(ends)-1].Partition != p.ID {
			if len(ends) == field.PositionsMax {
				break
			}
			ends = append(ends, topic.Position{Partition: p.ID, Offset: p.Next})
		}
		keys = append(keys, key)
	}

	return keys, ends
}

func (g *KafkaGroup) offsetsIn(t *topicstate.Topic) (list []*CommittedOffset) {
	for _, id := range t.Partitions {
		if o, ok := g.Offset(id); ok {
			list = append(list, o)
		}
	}

	return list
}

// formerGroups returns, by name, the groups that use a topic, are attached to it, or have one of its cursors.
func (v *GroupView) formerGroups(t *topicstate.Topic, cursors []cursorKey) (list []*formerGroup) {
	hasCursor := map[topic.GroupID]bool{}
	for _, key := range cursors {
		hasCursor[key.group] = true
	}

	names := v.MatchingGroups(t.Name)
	for g := range v.Groups("") {
		if hasCursor[g.ID] {
			names = append(names, g.Name)
		}
	}
	for _, a := range v.attachments.ofQueue(t.Name) {
		names = append(names, a.Group)
	}
	slices.Sort(names)

	for _, name := range slices.Compact(names) {
		former := &formerGroup{name: name, lasting: v.attachments.history(name).lasting || !v.Has(feature.Attachments)}
		g, isNative := v.Group(name)
		if isNative {
			former.id = g.ID
			former.createdMs = g.CreatedMs
			former.deadLetter = g.Spec.DeadLetterTopic()
			former.linked = v.IsLinked(g.ID, g.CreatedMs, t.Name)
		}

		if a := v.Attachment(t.Name, name); a != nil {
			former.attached = true
			former.attachment = *a
		} else if t.Spec.Queue && !v.Has(feature.Attachments) {
			// The group gets the attachment that the upgrade would have given it.
			former.attached = !isNative || UsesTopic(&g.Spec, t.Name)
			former.attachment.Subscribers = !isNative
		}

		list = append(list, former)
	}

	return list
}

// GroupsThatLeft returns, by name, the native groups that have a cursor in a topic, but do not use it any more.
func (v *GroupView) GroupsThatLeft(t *topicstate.Topic) (names []topic.Name) {
	for _, former := range v.formerGroups(t, v.cursorKeys(t)) {
		if g, isNative := v.Group(former.name); isNative && !UsesTopic(&g.Spec, t.Name) {
			names = append(names, g.Name)
		}
	}

	return names
}

// exportedCursor returns a cursor without its leases. The dead-letter topic may have other ids by the time of the
// import, so references to it name a partition by its number plus 1, or by 0 if the group has lost that topic.
// The state withDeadLetters says which of them are settled.
func (v *GroupView) exportedCursor(g *Group, id topic.PartitionID, withDeadLetters *GroupView) *Cursor {
	stored, _ := v.Cursor(g.ID, id)
	c := stored.copy()
	c.holders = nil
	c.deadLetters = nil

	for at, ref := range sparseFrom(stored.deadLetters, 0) {
		part, exists := withDeadLetters.Partition(ref.Partition)
		switch {
		case exists && ref.Offset < part.Low: // The dead letter was purged, or has expired.
		case !exists || part.Topic != g.Spec.DeadLetterTopic():
			c.deadLetters = sparseWith(c.deadLetters, c.edit, at, deadLetterRef{})
		case withDeadLetters.canReplay(g, ref):
			c.deadLetters = sparseWith(c.deadLetters, c.edit, at,
				deadLetterRef{Partition: topic.PartitionID(part.Index + 1), Offset: ref.Offset})
		}
	}

	return c
}

// StagePositions stores one chunk of View.ExportPositions for the end of an import. Chunks come in order, and may be
// repeated. Until the end no group is affected, and they count towards the importer's limit on the memory of groups.
type StagePositions struct {
	Import topic.Incarnation
	Number uint64 // from 0
	Chunk  []byte
	By     string
}

func (c *StagePositions) Fields(f *codec.Fields) {
	codec.Uint(f, &c.Import)
	codec.Uint(f, &c.Number)
	f.Bin(&c.Chunk, PositionsChunkBytesMax)
	f.Require(len(c.Chunk) > 0, codec.ErrCount)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
}

// key returns the key in ImportView.positions.
func (c *StagePositions) key() string { return field.PairKey(uint64(c.Import), c.Number) }

// bytes estimates the memory of the stored chunk.
func (c *StagePositions) bytes() int {
	const structs = 128
	return structs + len(c.Chunk) + len(c.By)
}

// follows reports whether all earlier chunks are staged.
func (c *StagePositions) follows(v *GroupView) bool {
	_, hasPrevious := btree.Get(&v.positions, field.PairKey(uint64(c.Import), c.Number-1))
	return c.Number == 0 || hasPrevious
}

// Stage stores a chunk for the import of a topic, and reports whether it is new.
func (m *Machine) Stage(c *StagePositions, name topic.Name) (isNew bool, _ apply.Result) {
	old, repeated := btree.Get(&m.positions, c.key())
	switch {
	case repeated && bytes.Equal(old.Chunk, c.Chunk):
		return false, apply.Result{}
	case repeated || !c.follows(m.GroupView):
		return false, apply.Result{Status: apply.StatusConflict,
			Text: fmt.Sprintf("chunk %d of the positions in %s does not fit the chunks that were sent before; "+
				"abort the import, and begin again", c.Number, name)}
	}
	if r, ok := m.checkGroupBytes(c.By, c.bytes()); !ok {
		return false, r
	}

	btree.Set(&m.positions, c.key(), c)
	m.usage.groupBytes.Add(c.By, c.bytes())
	return true, apply.Result{}
}

// stagedPositions returns the chunks of an import, in order.
func (v *GroupView) stagedPositions(id topic.Incarnation) (list []*StagePositions) {
	for chunk := range btree.From(&v.positions, field.PairKey(uint64(id), 0)) {
		if chunk.Import != id {
			break
		}
		list = append(list, chunk)
	}

	return list
}

// positionsReader reads the items of staged chunks.
type positionsReader struct {
	in   codec.Cursor // the rest of the current chunk
	rest []*StagePositions
}

// more reports whether in has another item. It moves on to the next chunk if necessary.
func (r *positionsReader) more() bool {
	if r.in.Err() == nil && !r.in.More() && len(r.rest) > 0 {
		r.in = codec.NewCursor(r.rest[0].Chunk)
		r.rest = r.rest[1:]
	}

	return r.in.More()
}

// next reads an item, and reports whether there was a valid one.
func (r *positionsReader) next(item checkpoint.Item) bool {
	return r.more() && checkpoint.Read(&r.in, item)
}

// WriteStagedPositions writes the chunks of positions.
func (v *GroupView) WriteStagedPositions(w *checkpoint.Writer) {
	checkpoint.AddAll(w, checkpoint.Positions, btree.All(&v.positions),
		func(p *StagePositions) checkpoint.Item { return p.Fields })
}

// ReadStagedPositions reads an item of the chunks of positions.
func (r *Reader) ReadStagedPositions(c *codec.Cursor) error {
	chunk := new(StagePositions)
	if !checkpoint.Read(c, chunk.Fields) {
		return nil
	}

	imp := r.ImportOf(r.TopicByIncarnation(chunk.Import))
	inOrder := btree.Append(&r.positions, chunk.key(), chunk)
	if imp == nil || imp.Done || !inOrder || !chunk.follows(r.GroupView) {
		return checkpoint.Errorf("chunk %d of positions has no import %d, or is out of order", chunk.Number, chunk.Import)
	}

	return nil
}
