package groupstate

import (
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// GroupWithDeadLetters returns a group that can replay a dead letter from the queue, or nil. It may be detached.
func (q *Queue) GroupWithDeadLetters() *Group {
	for _, name := range q.view.MatchingGroups(q.Name) {
		g, isNative := q.view.Group(name)
		if !isNative {
			continue
		}

		for _, id := range q.Partitions {
			if c, _ := q.view.Cursor(g.ID, id); q.view.replayableCount(g, c) > 0 {
				return g
			}
		}
	}
	return nil
}

// forgetSettledLetters is called when a queue becomes a plain topic. It drops the references to dead letters that were
// replayed or purged. Otherwise keepFormerDeadJobs could not tell them from deleted ones, and would park their jobs.
func (m *Machine) forgetSettledLetters(t *topicstate.Topic) {
	if !m.Has(feature.KeptLetters) {
		return
	}
	m.flushCursors()

	cursors := m.cursorsIn(t)
	for g := range m.Groups("") {
		for _, part := range cursors[g.ID] {
			before, _ := m.peekCursor(g, part)
			for at, ref := range sparseFrom(before.deadLetters, 0) {
				if !m.canReplay(g, ref) {
					c := m.editCursor(g, part)
					c.deadLetters = sparseWithout(c.deadLetters, c.edit, at, at+1)
				}
			}
		}
	}
}

// loseDeadJobs is called before the records of a partition below an offset are deleted. A queue's dead job is lost with
// its dead letter or with its original, whichever is deleted first.
func (m *Machine) loseDeadJobs(part *topicstate.LivePartition, below topic.Offset) {
	if !m.Has(feature.KeptLetters) || topicstate.IsInternal(part.Topic()) {
		return
	}

	m.flushCursors() // Jobs may have died in this entry.
	if btree.Len(&m.originals) == 0 {
		return
	}

	for treeKey, stored := range btree.Entries(&m.cursors, cursorKey{partition: part.ID()}.treeKey()) {
		key := readCursorKey(treeKey)
		if key.partition != part.ID() {
			break
		}

		if anyBelow(stored.deadLetters, below) && m.inQueue(part.ID()) {
			m.loseReplays(key.group, part, below)
		}

		// Writing a dead letter counts a death in the group's cursor in the dead-letter topic.
		if stored.Dead > 0 && stored.AckFloor < below {
			listed := stored.trimmed(part.Low())
			m.loseOriginals(key.group, func(ref deadLetterRef) bool {
				return ref.Partition == part.ID() && ref.Offset < below && !listed.Settled(ref.Offset)
			})
		}
	}
}

// loseReplays counts the originals below an offset as lost if the group still lists their dead letters.
func (m *Machine) loseReplays(id topic.GroupID, source *topicstate.LivePartition, below topic.Offset) {
	g := &Group{ID: id} // Finding a cursor needs only the id.
	before, _ := m.peekCursor(g, source)

	for at, ref := range sparseFrom(before.deadLetters, 0) {
		if at >= below {
			break
		}

		letters := m.parts.Find(ref.Partition)
		if letters == nil || before.needsAnyway(at) {
			continue
		}
		if listed, _ := m.peekCursor(g, letters); listed.Dead > 0 && !listed.Settled(ref.Offset) {
			m.editCursor(g, source).Lost++
		}
	}
}

// needsAnyway reports whether a record is needed without its dead letter. Deleting it then counts by itself.
func (c *Cursor) needsAnyway(at topic.Offset) bool {
	_, isParked := sparseGet(c.parked, at)
	return isParked || !c.Settled(at)
}

// loseOriginals counts the jobs of a group as lost if their dead letters are being deleted. A protected queue parks
// them instead, even beyond the limit of parked records.
func (m *Machine) loseOriginals(id topic.GroupID, isDeleted func(deadLetterRef) bool) {
	g := &Group{ID: id} // Finding a cursor needs only the id.
	parked := ParkedRecord{AtMs: m.TimeMs(), Reason: "its dead letter was deleted"}

	for sourceID := range m.OriginalPartitions(id) {
		source := m.parts.Find(sourceID)
		queue := m.TopicByIncarnation(source.Incarnation())
		before, _ := m.peekCursor(g, source)

		for at, ref := range sparseFrom(before.deadLetters, 0) {
			if !queue.Spec.Queue || !isDeleted(ref) || before.needsAnyway(at) {
				continue
			}

			c := m.editCursor(g, source)
			if queue.Spec.Protected {
				c.parked = sparseWith(c.parked, c.edit, at, parked)
			} else {
				c.Lost++
			}
		}
	}
}

// purgedLetters returns the trims that delete the dead letters which a group has settled from the front of their topic,
// up to the first one that another group has still to consume. They cover only the partitions of a purge, because
// protection has checked no others.
func (m *Machine) purgedLetters(g *Group, c *PurgeDead) (trims []topicstate.LowOffset) {
	t, exists := m.Topic(c.DeadLetter)
	if !exists {
		return nil
	}
	m.flushCursors()

	purged := map[topic.PartitionID]bool{}
	for _, span := range c.Items {
		purged[span.Partition] = true
	}

	readers := m.readersOf(t)
	for _, id := range t.Partitions {
		if !purged[id] {
			continue
		}

		part := m.parts.Find(id)
		own, _ := m.peekCursor(g, part)
		low := readers.firstNeeded(m.GroupView, id, topic.OffsetRange{From: part.Low(), End: own.AckFloor})
		trims = append(trims, topicstate.LowOffset{Partition: id, Low: low})
	}

	return trims
}

// letterReaders are the groups that consume a dead-letter topic.
type letterReaders struct {
	native []*Group
	kafka  []*KafkaGroup
}

// firstNeeded returns the first offset that a reader needs in a partition, or the end of a range if that is lower. It
// stops looking once the result has reached the start of the range.
func (r letterReaders) firstNeeded(v *GroupView, id topic.PartitionID, within topic.OffsetRange) topic.Offset {
	low := within.End

	cursors := &cursorReader{view: v}
	for i := 0; i < len(r.native) && low > within.From; i++ {
		low = min(low, merged(cursors.appendNeeded(nil, r.native[i], id))[0].From)
	}
	for i := 0; i < len(r.kafka) && low > within.From; i++ {
		o, committed := r.kafka[i].Offset(id)
		if !committed {
			o = &CommittedOffset{}
		}
		low = min(low, o.Offset)
	}

	return low
}

// readersOf returns the groups that consume a topic. In a reviewed queue, only the attached ones count.
func (v *GroupView) readersOf(t *topicstate.Topic) (r letterReaders) {
	var names []topic.Name
	if !t.Spec.Queue || v.AwaitsReview(t.Name) {
		names = v.MatchingGroups(t.Name)
	}
	for _, a := range v.attachments.ofQueue(t.Name) {
		names = append(names, a.Group)
	}

	for _, name := range names {
		if g, ok := v.KafkaGroup(name); ok {
			r.kafka = append(r.kafka, g)
		} else if g, ok := v.Group(name); ok && g.Spec.Matches(t.Name) {
			r.native = append(r.native, g)
		}
	}
	return r
}
