package state

import (
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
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
func (qm *queueMachine) forgetSettledLetters(t *Topic) {
	m := qm.m
	if !m.next.Has(feature.KeptLetters) {
		return
	}
	m.groups.flushCursors()

	cursors := m.groups.cursorsIn(t)
	for g := range m.next.Groups("") {
		for _, part := range cursors[g.ID] {
			before, _ := m.groups.peekCursor(g, part)
			for at, ref := range sparseFrom(before.deadLetters, 0) {
				if !m.next.canReplay(g, ref) {
					c := m.groups.editCursor(g, part)
					c.deadLetters = sparseWithout(c.deadLetters, c.edit, at, at+1)
				}
			}
		}
	}
}

// loseDeadJobs is called before the records of a partition below an offset are deleted. A queue's dead job is lost with
// its dead letter or with its original, whichever is deleted first.
func (qm *queueMachine) loseDeadJobs(part *partition, below topic.Offset) {
	m := qm.m
	if !m.next.Has(feature.KeptLetters) || isInternal(part.name) {
		return
	}

	m.groups.flushCursors() // Jobs may have died in this entry.
	if btree.Len(&m.groups.originals) == 0 {
		return
	}

	for treeKey, stored := range btree.Entries(&m.groups.cursors, cursorKey{partition: part.id}.treeKey()) {
		key := readCursorKey(treeKey)
		if key.partition != part.id {
			break
		}

		if anyBelow(stored.deadLetters, below) && m.next.inQueue(part.id) {
			qm.loseReplays(key.group, part, below)
		}

		// Writing a dead letter counts a death in the group's cursor in the dead-letter topic.
		if stored.Dead > 0 && stored.AckFloor < below {
			listed := stored.trimmed(part.low)
			qm.loseOriginals(key.group, func(ref deadLetterRef) bool {
				return ref.Partition == part.id && ref.Offset < below && !listed.Settled(ref.Offset)
			})
		}
	}
}

// loseReplays counts the originals below an offset as lost if the group still lists their dead letters.
func (qm *queueMachine) loseReplays(id GroupID, source *partition, below topic.Offset) {
	groups := &qm.m.groups
	g := &Group{ID: id} // Finding a cursor needs only the id.
	before, _ := groups.peekCursor(g, source)

	for at, ref := range sparseFrom(before.deadLetters, 0) {
		if at >= below {
			break
		}

		letters := qm.m.parts[ref.Partition]
		if letters == nil || before.needsAnyway(at) {
			continue
		}
		if listed, _ := groups.peekCursor(g, letters); listed.Dead > 0 && !listed.Settled(ref.Offset) {
			groups.editCursor(g, source).Lost++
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
func (qm *queueMachine) loseOriginals(id GroupID, isDeleted func(deadLetterRef) bool) {
	m := qm.m
	g := &Group{ID: id} // Finding a cursor needs only the id.
	parked := ParkedRecord{AtMs: m.next.timeMs, Reason: "its dead letter was deleted"}

	for sourceID := range partitionsOfGroup(&m.groups.originals, id) {
		source := m.parts[sourceID]
		queue := m.next.TopicByIncarnation(source.incarnation)
		before, _ := m.groups.peekCursor(g, source)

		for at, ref := range sparseFrom(before.deadLetters, 0) {
			if !queue.Spec.Queue || !isDeleted(ref) || before.needsAnyway(at) {
				continue
			}

			c := m.groups.editCursor(g, source)
			if queue.Spec.Protected {
				c.parked = sparseWith(c.parked, c.edit, at, parked)
			} else {
				c.Lost++
			}
		}
	}
}

// deletePurgedLetters deletes the dead letters that a group has settled from the front of their topic, up to the first
// one that another group has still to consume. It deletes only in the partitions of a purge, because protection has
// checked no others.
func (qm *queueMachine) deletePurgedLetters(g *Group, c *PurgeDead, e *Effects) {
	m := qm.m
	t, exists := m.next.Topic(c.DeadLetter)
	if !exists {
		return
	}
	m.groups.flushCursors()

	purged := map[topic.PartitionID]bool{}
	for _, span := range c.Items {
		purged[span.Partition] = true
	}

	readers := m.next.readersOf(t)
	for _, id := range t.Partitions {
		if !purged[id] {
			continue
		}

		part := m.parts[id]
		own, _ := m.groups.peekCursor(g, part)
		m.topics.trim(part, readers.firstNeeded(&m.next, id, OffsetRange{part.low, own.AckFloor}), e)
	}
}

// letterReaders are the groups that consume a dead-letter topic.
type letterReaders struct {
	native []*Group
	kafka  []*KafkaGroup
}

// firstNeeded returns the first offset that a reader needs in a partition, or the end of a range if that is lower. It
// stops looking once the result has reached the start of the range.
func (r letterReaders) firstNeeded(v *View, id topic.PartitionID, within OffsetRange) topic.Offset {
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
func (v *View) readersOf(t *Topic) (r letterReaders) {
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
