package state

import (
	"fmt"
	"maps"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// offsetRestorer gives groups their positions at the end of an import. All checks are in prepare, so that place cannot
// fail.
type offsetRestorer struct{ m *Machine }

// preparedOffsets is a RestoredOffsets with everything that it will store.
type preparedOffsets struct {
	*RestoredOffsets
	by          string
	parts       map[topic.PartitionID]*partition // the imported partitions, by their former ids
	cursors     map[cursorKey]*Cursor
	kafka       map[topic.Name]*KafkaGroup // changed copies, and new groups
	attachments []*Attachment
	histories   []*groupHistory // of the revived groups
	topic       *Topic
	growth      map[topic.Name]int // how many more bytes each group will use
}

// prepare checks that the groups can be placed as the terms say in t, which is about to be revealed. It changes
// nothing. If it returns nil, the Result is the refusal.
func (rs offsetRestorer) prepare(t *Topic, by string, terms *ImportTerms) (*preparedOffsets, Result) {
	name := t.Name
	denied := slices.Sorted(slices.Values(terms.Denied))
	may := func(group topic.Name) bool {
		_, isDenied := slices.BinarySearch(denied, group)
		return !isDenied
	}

	plan, err := rs.m.next.PlanRestoredOffsets(t.Incarnation, name, may)
	switch {
	case err != nil:
		return nil, Result{Status: StatusInvalid, Text: err.Error()}
	case plan.Terms.Digest != terms.Digest:
		return nil, Result{Status: StatusConflict, Text: fmt.Sprintf(
			"the groups of %s have changed during the import; run the restore again, to see what will not return", name)}
	case plan.head.chunks > 0 && len(plan.head.partitions) != len(t.Partitions):
		return nil, Result{Status: StatusInvalid, Text: errPositions.Error()}
	}
	if err := plan.CheckOthers(name, terms); err != nil {
		return nil, Result{Status: StatusConflict, Text: err.Error()}
	}

	p := &preparedOffsets{RestoredOffsets: plan, by: by, topic: t, parts: map[topic.PartitionID]*partition{},
		cursors: map[cursorKey]*Cursor{}, kafka: map[topic.Name]*KafkaGroup{}, growth: map[topic.Name]int{}}
	for i, id := range plan.head.partitions {
		p.parts[id] = rs.m.parts[t.Partitions[i]]
	}

	r := rs.prepareGroups(p, name)
	if r.Status == StatusOK {
		r = rs.readDetails(p)
	}
	if r.Status == StatusOK {
		r = rs.checkMemory(p, t.Incarnation)
	}
	if r.Status != StatusOK {
		return nil, r
	}

	return p, r
}

// prepareGroups makes the attachments and the Kafka groups. The importer is the author of all that is new, since any
// other identity would only be its word.
func (rs offsetRestorer) prepareGroups(p *preparedOffsets, name topic.Name) Result {
	m := rs.m
	created := 0

	for _, former := range p.groups {
		if p.Queue && former.attached {
			a := former.attachment
			a.Queue, a.Group, a.By = name, former.name, p.by
			p.attachments = append(p.attachments, &a)
			p.growth[former.name] += a.bytes()
		}
		if g := p.revived[former.name]; g != nil {
			rs.prepareRevival(p, g, former.pruned)
			created++
		}
		if former.id != 0 || !p.places(former.name) {
			continue
		}

		g, r := m.kafkaGroups.editKafkaGroup(former.name, p.by)
		if g == nil {
			return r
		}

		p.kafka[g.Name] = g
		if _, exists := m.next.KafkaGroup(g.Name); !exists {
			created++
		}
	}

	r, _ := m.usage.groups.check(p.by, created, m.limits.Groups, identityLimit(m.limits.Groups), LimitGroups, "groups")
	return r
}

// readDetails reads the cursors and the Kafka offsets. The cursors pass through the reader of checkpoints, so an
// importer can store none that a node would refuse at its next start.
func (rs offsetRestorer) readDetails(p *preparedOffsets) Result {
	parts := map[topic.PartitionID]*partition{}
	for _, end := range p.head.otherEnds {
		parts[end.Partition] = &partition{next: end.Offset}
	}
	maps.Copy(parts, p.parts)

	scratch := &restorer{m: &Machine{parts: parts}, groups: &restoredGroups{ids: map[GroupID]*Group{}}}
	scratch.m.connectSubjects()

	placed := map[GroupID]*formerGroup{}
	for _, former := range p.groups {
		scratch.groups.ids[former.id] = new(Group)
		if former.id != 0 && p.places(former.name) {
			placed[former.id] = former
		}
	}

	// Items take more memory once they are read, so the limit on the chunks is not enough.
	for total := 0; p.details.more(); {
		bytes, valid := rs.readDetail(p, scratch)
		if !valid || p.details.in.Err() != nil {
			return Result{Status: StatusInvalid, Text: errPositions.Error()}
		}

		total += bytes
		if total > rs.m.limits.GroupBytes {
			return limitReached(LimitGroupBytes, "at most %d bytes of group state", rs.m.limits.GroupBytes)
		}
	}

	for treeKey, c := range btree.Entries(&scratch.m.next.cursors, "") {
		key := readCursorKey(treeKey)
		former := placed[key.group]
		if former == nil {
			continue
		}

		g := p.nativeGroup(&rs.m.next, former.name)
		part, isImported := p.parts[key.partition]
		if !isImported {
			// A revived group also goes on in those of its other topics that still exist.
			part = rs.m.parts[key.partition]
			fits := part != nil && !IsHidden(part.name) && part.next >= parts[key.partition].next
			if !fits || p.revived[g.Name] == nil || !UsesTopic(&g.Spec, part.name) {
				continue
			}
		}

		rs.findDeadLetters(p, former, c)
		p.cursors[cursorKey{part.id, g.ID}] = c
		p.growth[former.name] += positionBytes + c.recordBytes()
	}

	return Result{}
}

// readDetail reads one item, and estimates the memory that it takes.
func (rs offsetRestorer) readDetail(p *preparedOffsets, scratch *restorer) (bytes int, valid bool) {
	in := &p.details.in
	last := scratch.groups
	tag := tagOf(*in)

	switch {
	case tag == formerOffsetTag:
		return rs.readOffset(p)
	case tag == cursorTag:
		return positionBytes, scratch.m.groups.readCursor(scratch, in) == nil
	case tag == groupTag || tag == holderTag || last.cursor == nil:
		return 0, false
	}

	// A bitmap also grows with the length of its ranges, which Cursor.recordBytes ignores.
	const offsetsPerByte = 1 << 10
	bytesBefore := last.cursor.recordBytes()
	settledBefore := last.settled
	err := scratch.m.groups.readTaggedGroupItem(scratch, in, tag)

	return last.cursor.recordBytes() - bytesBefore + int((last.settled-settledBefore)/offsetsPerByte), err == nil
}

// readOffset reads a Kafka offset. Its time to live begins anew, or it could expire before its consumers are back.
func (rs offsetRestorer) readOffset(p *preparedOffsets) (bytes int, valid bool) {
	var group topic.Name
	o := &CommittedOffset{timeMs: rs.m.next.timeMs}
	valid = p.details.next(o.formerItem(&group))
	part := p.parts[o.Partition]
	if !valid || part == nil {
		return 0, false
	}

	if g := p.kafka[group]; g != nil {
		o.Partition = part.id
		g.setOffset(o)
		p.growth[group] += o.bytes()
	}

	return o.bytes(), true
}

// findDeadLetters resolves the references that View.exportedCursor has written.
func (rs offsetRestorer) findDeadLetters(p *preparedOffsets, former *formerGroup, c *Cursor) {
	partitions := rs.deadLetterPartitions(p, former)

	rs.m.queues.resolveDeadLetters(c, func(ref deadLetterRef) *partition {
		number := ref.Partition
		if number == 0 || uint64(number) > uint64(len(partitions)) {
			return nil
		}

		return rs.m.parts[partitions[number-1]]
	})
}

// deadLetterPartitions returns the partitions in which a group still lists its former dead letters, or nil.
func (rs offsetRestorer) deadLetterPartitions(p *preparedOffsets, former *formerGroup) []topic.PartitionID {
	view := &rs.m.next
	g := p.nativeGroup(view, former.name)

	// Dead letters name their group by its ID, so one that was created again does not list them.
	if g.ID != former.id || g.Spec.DeadLetterTopic() != former.deadLetter {
		return nil
	}

	t, exists := view.Topic(former.deadLetter)
	isLinked := exists && view.isLinked(g, t.Name)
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
func (rs offsetRestorer) checkMemory(p *preparedOffsets, imported topic.Incarnation) Result {
	growth := map[string]int{}
	for _, chunk := range rs.m.next.stagedPositions(imported) {
		growth[chunk.By] -= chunk.bytes()
	}

	for _, group := range p.Placed {
		creator, exists := rs.m.next.GroupCreator(group)
		if !exists {
			creator = p.by
		}

		growth[creator] += p.growth[group]
		if r, ok := rs.m.checkGroupBytes(creator, growth[creator]); !ok {
			r.Text += fmt.Sprintf("; make room for the position of group %s, or remove that group", group)
			return r
		}
	}

	return Result{}
}

// place stores what prepare has made. The topic t and its partitions must have their name by now.
func (rs offsetRestorer) place(p *preparedOffsets, t *Topic, e *Effects) {
	m := rs.m
	for _, history := range p.histories {
		g := p.revived[history.group]
		m.usage.addGroup(g)
		m.groups.setGroup(g, e)
		m.queues.storeHistory(history)
	}

	maps.Copy(m.groups.changedCursors, p.cursors)

	for _, name := range p.Placed {
		if g := p.kafka[name]; g != nil {
			m.kafkaGroups.store(g)
		} else if g, _ := m.next.Group(name); g.Spec.DeadLetterTopic() == t.Name {
			rs.relinkDeadLetters(p, g)
		}
	}
	m.groups.flushCursors()

	for _, former := range p.groups {
		if former.lasting && p.kafka[former.name] != nil {
			m.queues.makeLasting(former.name)
		}
	}

	for _, a := range p.attachments {
		if t.Spec.Queue || a.Queue != t.Name {
			m.queues.put(a)
		}
	}

	// A review would also attach the groups that were detached on purpose, so it is cancelled if no other group needs it.
	if t.Spec.Queue && !rs.needsReview(p) {
		btree.Set(&m.next.attachments.reviews, t.Name, &queueReview{queue: t.Name, since: m.next.applied})
	}

	rs.startOthers(p.Others, t)
	rs.inheritEpochs(p.head.partitions, t)
	e.Change |= ChangedGroups
}

// needsReview reports whether a restored queue may match groups that no review has looked at.
func (rs offsetRestorer) needsReview(p *preparedOffsets) bool {
	// The state does not know which regular expressions match.
	for group := range rs.m.next.KafkaRegexes() {
		if !p.places(group) {
			return true
		}
	}

	return p.head.unreviewed || len(p.Others) > 0
}

// relinkDeadLetters makes the queues of a group keep the originals of the dead letters that have just returned. That
// includes former queues, which may become queues again.
func (rs offsetRestorer) relinkDeadLetters(p *preparedOffsets, g *Group) {
	m := rs.m
	for id := range m.next.DeadPartitions(g.ID) {
		source := m.parts[id]
		if source == nil {
			continue
		}

		// Replacing a value moves no other, so the walk may go on even if the cursor is changed in place.
		old, _ := m.groups.peekCursor(g, source)
		for at, ref := range sparseFrom(old.deadLetters, 0) {
			if part := p.parts[ref.Partition]; part != nil {
				c := m.groups.editCursor(g, source)
				c.deadLetters = sparseWith(c.deadLetters, c.edit, at, deadLetterRef{part.id, ref.Offset})
			}
		}
	}
}

// startOthers starts native groups at the first record, so that they do not count the earlier offsets as lost. A group
// at its limit must not stop the import: it starts there without a cursor, and only its count is off.
func (rs offsetRestorer) startOthers(groups []topic.Name, t *Topic) {
	m := rs.m
	var starts []Position
	for _, id := range t.Partitions {
		if low := m.parts[id].low; low > 0 {
			starts = append(starts, Position{id, low})
		}
	}

	for _, name := range groups {
		g, isNative := m.next.Group(name)
		if !isNative {
			continue
		}

		if _, hasRoom := m.groups.checkNewCursors(g.CreatedBy, len(starts)); hasRoom {
			m.groups.setPositions(g, starts, true)
			m.groups.flushCursors()
		}
	}
}

// unstage drops the staged positions of an import.
func (rs offsetRestorer) unstage(imported topic.Incarnation) {
	for _, chunk := range rs.m.next.stagedPositions(imported) {
		btree.Delete(&rs.m.next.positions, chunk.key())
		rs.m.usage.groupBytes.add(chunk.By, -chunk.bytes())
	}
}
