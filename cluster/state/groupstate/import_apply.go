package groupstate

import (
	"fmt"
	"maps"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// preparedOffsets is a RestoredOffsets with everything that it will store.
type preparedOffsets struct {
	*RestoredOffsets
	by          string
	parts       map[topic.PartitionID]*topicstate.LivePartition // the imported partitions, by their former ids
	cursors     map[cursorKey]*Cursor
	kafka       map[topic.Name]*KafkaGroup // changed copies, and new groups
	attachments []*Attachment
	histories   []*groupHistory // of the revived groups
	topic       *topicstate.Topic
	growth      map[topic.Name]int // how many more bytes each group will use
}

// PrepareImport checks that the groups can be placed as the terms say in t, which is about to be revealed. It changes
// nothing, and PlaceGroups cannot fail afterwards. If it returns nil, the Result is the refusal.
func (m *Machine) PrepareImport(t *topicstate.Topic, by string, terms *ImportTerms, memory uint64) (
	*preparedOffsets, apply.Result) {
	name := t.Name
	denied := slices.Sorted(slices.Values(terms.Denied))
	may := func(group topic.Name) bool {
		_, isDenied := slices.BinarySearch(denied, group)
		return !isDenied
	}

	plan, err := m.PlanRestoredOffsets(t.Incarnation, name, memory, may)
	switch {
	case err != nil:
		return nil, apply.Result{Status: apply.StatusInvalid, Text: err.Error()}
	case plan.Terms.Digest != terms.Digest:
		return nil, apply.Result{Status: apply.StatusConflict, Text: fmt.Sprintf(
			"the groups of %s have changed during the import; run the restore again, to see what will not return", name)}
	case plan.head.chunks > 0 && len(plan.head.partitions) != len(t.Partitions):
		return nil, apply.Result{Status: apply.StatusInvalid, Text: errPositions.Error()}
	}
	if err := plan.CheckOthers(name, terms); err != nil {
		return nil, apply.Result{Status: apply.StatusConflict, Text: err.Error()}
	}

	p := &preparedOffsets{RestoredOffsets: plan, by: by, topic: t,
		parts:   map[topic.PartitionID]*topicstate.LivePartition{},
		cursors: map[cursorKey]*Cursor{}, kafka: map[topic.Name]*KafkaGroup{}, growth: map[topic.Name]int{}}
	for i, id := range plan.head.partitions {
		p.parts[id] = m.parts.Find(t.Partitions[i])
	}

	r := m.prepareGroups(p, name)
	if r.Status == apply.StatusOK {
		r = m.readDetails(p)
	}
	if r.Status == apply.StatusOK {
		r = m.checkMemory(p, t.Incarnation)
	}
	if r.Status != apply.StatusOK {
		return nil, r
	}

	return p, r
}

// prepareGroups makes the attachments and the Kafka groups. The importer is the author of all that is new, since any
// other identity would only be its word.
func (m *Machine) prepareGroups(p *preparedOffsets, name topic.Name) apply.Result {
	created := 0

	for _, former := range p.groups {
		if p.Queue && former.attached {
			a := former.attachment
			a.Queue, a.Group, a.By = name, former.name, p.by
			p.attachments = append(p.attachments, &a)
			p.growth[former.name] += a.bytes()
		}
		if g := p.revived[former.name]; g != nil {
			m.prepareRevival(p, g, former.pruned)
			created++
		}
		if former.id != 0 || !p.places(former.name) {
			continue
		}

		g, r := m.editKafkaGroup(former.name, p.by)
		if g == nil {
			return r
		}

		p.kafka[g.Name] = g
		if _, exists := m.KafkaGroup(g.Name); !exists {
			created++
		}
	}

	r, _ := m.groupCounts.Check(p.by, created, m.limits.Groups, apply.IdentityLimit(m.limits.Groups), apply.LimitGroups,
		"groups")
	return r
}

// readDetails reads the cursors and the Kafka offsets. The cursors pass through the reader of checkpoints, so an
// importer can store none that a node would refuse at its next start.
func (m *Machine) readDetails(p *preparedOffsets) apply.Result {
	ends := map[topic.PartitionID]topic.Offset{}
	for _, end := range p.head.otherEnds {
		ends[end.Partition] = end.Offset
	}
	for former, part := range p.parts {
		ends[former] = part.Next()
	}

	scratch := &nativeReader{GroupView: new(GroupView), ids: map[topic.GroupID]*Group{}}
	scratch.endOf = func(id topic.PartitionID) (topic.Offset, bool) {
		end, exists := ends[id]
		return end, exists
	}

	placed := map[topic.GroupID]*formerGroup{}
	for _, former := range p.groups {
		scratch.ids[former.id] = new(Group)
		if former.id != 0 && p.places(former.name) {
			placed[former.id] = former
		}
	}

	// Items take more memory once they are read, so the limit on the chunks is not enough.
	for total := 0; p.details.more(); {
		bytes, valid := m.readDetail(p, scratch)
		if !valid || p.details.in.Err() != nil {
			return apply.Result{Status: apply.StatusInvalid, Text: errPositions.Error()}
		}

		total += bytes
		if total > m.limits.GroupBytes {
			return apply.LimitReached(apply.LimitGroupBytes, "at most %d bytes of group state", m.limits.GroupBytes)
		}
	}

	for treeKey, c := range btree.Entries(&scratch.cursors, "") {
		key := readCursorKey(treeKey)
		former := placed[key.group]
		if former == nil {
			continue
		}

		g := p.nativeGroup(m.GroupView, former.name)
		part, isImported := p.parts[key.partition]
		if !isImported {
			// A revived group also goes on in those of its other topics that still exist.
			part = m.parts.Find(key.partition)
			fits := part != nil && !topicstate.IsHidden(part.Topic()) && part.Next() >= ends[key.partition]
			if !fits || p.revived[g.Name] == nil || !UsesTopic(&g.Spec, part.Topic()) {
				continue
			}
		}

		m.findDeadLetters(p, former, c)
		p.cursors[cursorKey{part.ID(), g.ID}] = c
		p.growth[former.name] += positionBytes + c.RecordBytes()
	}

	return apply.Result{}
}

// readDetail reads one item, and estimates the memory that it takes.
func (m *Machine) readDetail(p *preparedOffsets, scratch *nativeReader) (bytes int, valid bool) {
	in := &p.details.in
	tag := checkpoint.TagOf(*in)

	switch {
	case tag == formerOffsetTag:
		return m.readOffset(p)
	case tag == CursorTag:
		return positionBytes, scratch.readCursor(in) == nil
	case tag == groupTag || tag == holderTag || scratch.cursor == nil:
		return 0, false
	}

	// A bitmap also grows with the length of its ranges, which Cursor.RecordBytes ignores.
	const offsetsPerByte = 1 << 10
	bytesBefore := scratch.cursor.RecordBytes()
	settledBefore := scratch.settled
	err := scratch.readTaggedGroupItem(in, tag)

	return scratch.cursor.RecordBytes() - bytesBefore + int((scratch.settled-settledBefore)/offsetsPerByte), err == nil
}

// readOffset reads a Kafka offset. Its time to live begins anew, or it could expire before its consumers are back.
func (m *Machine) readOffset(p *preparedOffsets) (bytes int, valid bool) {
	var group topic.Name
	o := &CommittedOffset{timeMs: m.TimeMs()}
	valid = p.details.next(o.formerItem(&group))
	part := p.parts[o.Partition]
	if !valid || part == nil {
		return 0, false
	}

	if g := p.kafka[group]; g != nil {
		o.Partition = part.ID()
		g.setOffset(o)
		p.growth[group] += o.bytes()
	}

	return o.bytes(), true
}

// findDeadLetters resolves the references that View.exportedCursor has written.
func (m *Machine) findDeadLetters(p *preparedOffsets, former *formerGroup, c *Cursor) {
	partitions := m.deadLetterPartitions(p, former)

	m.resolveDeadLetters(c, func(ref deadLetterRef) *topicstate.LivePartition {
		number := ref.Partition
		if number == 0 || uint64(number) > uint64(len(partitions)) {
			return nil
		}

		return m.parts.Find(partitions[number-1])
	})
}

// deadLetterPartitions returns the partitions in which a group still lists its former dead letters, or nil.
func (m *Machine) deadLetterPartitions(p *preparedOffsets, former *formerGroup) []topic.PartitionID {
	view := m.GroupView
	g := p.nativeGroup(view, former.name)

	// Dead letters name their group by its ID, so one that was created again does not list them.
	if g.ID != former.id || g.Spec.DeadLetterTopic() != former.deadLetter {
		return nil
	}

	t, exists := view.Topic(former.deadLetter)
	isLinked := exists && view.IsLinked(g.ID, g.CreatedMs, t.Name)
	if former.deadLetter == p.topic.Name {
		t = p.topic
		isLinked = slices.Contains(p.linked, g.ID)
	}

	if !isLinked || t.CreatedMs != former.deadLetterCreatedMs {
		return nil
	}

	// While the queue was removed, a shorter retention of its dead letters needed no right on it.
	if setting.Shortening(&former.deadLetterSpec, &t.Spec) != "" {
		return nil
	}

	return t.Partitions
}

// checkMemory checks the limits of the groups' creators, as they will be without the staged chunks. A single group may
// exceed its own limit, because it had that state before, and can always shrink.
func (m *Machine) checkMemory(p *preparedOffsets, imported topic.Incarnation) apply.Result {
	growth := map[string]int{}
	for _, chunk := range m.stagedPositions(imported) {
		growth[chunk.By] -= chunk.bytes()
	}

	for _, group := range p.Placed {
		creator, exists := m.GroupCreator(group)
		if !exists {
			creator = p.by
		}

		growth[creator] += p.growth[group]
		if r, ok := m.checkGroupBytes(creator, growth[creator]); !ok {
			r.Text += fmt.Sprintf("; make room for the position of group %s, or remove that group", group)
			return r
		}
	}

	return apply.Result{}
}

// PlaceGroups stores what PrepareImport has made. The topic t and its partitions must have their name by now.
func (m *Machine) PlaceGroups(p *preparedOffsets, t *topicstate.Topic, e *apply.Effects) {
	for _, history := range p.histories {
		g := p.revived[history.group]
		m.usage.addGroup(g)
		m.setGroup(g, e)
		m.storeHistory(history)
	}

	maps.Copy(m.changedCursors, p.cursors)

	for _, name := range p.Placed {
		if g := p.kafka[name]; g != nil {
			m.store(g)
		} else if g, _ := m.Group(name); g.Spec.DeadLetterTopic() == t.Name {
			m.relinkDeadLetters(p, g)
		}
	}
	m.flushCursors()

	for _, former := range p.groups {
		if former.lasting && p.kafka[former.name] != nil {
			m.makeLasting(former.name)
		}
	}

	for _, a := range p.attachments {
		if t.Spec.Queue || a.Queue != t.Name {
			m.put(a)
		}
	}

	// A review would also attach the groups that were detached on purpose, so it is cancelled if no other group needs it.
	if t.Spec.Queue && !m.needsReview(p) {
		btree.Set(&m.attachments.reviews, t.Name, &queueReview{queue: t.Name, since: m.Applied()})
	}

	m.startOthers(p.Others, t)
	e.Change |= apply.ChangedGroups
}

// needsReview reports whether a restored queue may match groups that no review has looked at.
func (m *Machine) needsReview(p *preparedOffsets) bool {
	// The state does not know which regular expressions match.
	for group := range m.KafkaRegexes() {
		if !p.places(group) {
			return true
		}
	}

	return p.head.unreviewed || len(p.Others) > 0
}

// relinkDeadLetters makes the queues of a group keep the originals of the dead letters that have just returned. That
// includes former queues, which may become queues again.
func (m *Machine) relinkDeadLetters(p *preparedOffsets, g *Group) {
	for id := range m.DeadPartitions(g.ID) {
		source := m.parts.Find(id)
		if source == nil {
			continue
		}

		// Replacing a value moves no other, so the walk may go on even if the cursor is changed in place.
		old, _ := m.peekCursor(g, source)
		for at, ref := range sparseFrom(old.deadLetters, 0) {
			if part := p.parts[ref.Partition]; part != nil {
				c := m.editCursor(g, source)
				c.deadLetters = sparseWith(c.deadLetters, c.edit, at, deadLetterRef{Partition: part.ID(), Offset: ref.Offset})
			}
		}
	}
}

// startOthers starts native groups at the first record, so that they do not count the earlier offsets as lost. A group
// at its limit must not stop the import: it starts there without a cursor, and only its count is off.
func (m *Machine) startOthers(groups []topic.Name, t *topicstate.Topic) {
	var starts []topic.Position
	for _, id := range t.Partitions {
		if low := m.parts.Find(id).Low(); low > 0 {
			starts = append(starts, topic.Position{Partition: id, Offset: low})
		}
	}

	for _, name := range groups {
		g, isNative := m.Group(name)
		if !isNative {
			continue
		}

		if _, hasRoom := m.checkGroupBytes(g.CreatedBy, len(starts)*positionBytes); hasRoom {
			m.setPositions(g, starts, true)
			m.flushCursors()
		}
	}
}

// Unstage drops the staged positions of an import.
func (m *Machine) Unstage(imported topic.Incarnation) {
	for _, chunk := range m.stagedPositions(imported) {
		btree.Delete(&m.positions, chunk.key())
		m.usage.groupBytes.Add(chunk.By, -chunk.bytes())
	}
}
