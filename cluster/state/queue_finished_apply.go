package state

import (
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// findFinished returns the finished jobs in some partitions. It leaves out those that have none, or are in no queue.
func (qm *queueMachine) findFinished(ids []topic.PartitionID) (list []*partitionJobs) {
	m := qm.m
	if !m.next.Has(feature.FinishedJobs) || len(ids) == 0 {
		return nil
	}
	m.groups.flushCursors() // The view must have the settlements of this entry.

	queues := map[topic.Incarnation]*Queue{}
	for _, id := range ids {
		part := m.parts[id]
		if part == nil || part.low == part.next {
			continue
		}

		t := m.next.TopicByIncarnation(part.incarnation)
		if !t.Spec.Queue {
			continue
		}
		if queues[t.Incarnation] == nil {
			queues[t.Incarnation] = m.next.Queue(t)
		}

		// The view lacks the trims of this entry.
		if jobs := queues[t.Incarnation].FinishedJobs(id).above(part.low); len(jobs) > 0 {
			list = append(list, &partitionJobs{id, jobs})
		}
	}

	return list
}

// above returns a copy without the offsets below low.
func (f FinishedJobs) above(low topic.Offset) FinishedJobs {
	rest := slices.Clone(f.from(low))
	if len(rest) > 0 {
		rest[0].From = max(rest[0].From, low)
	}
	return rest
}

// finishedAtStart returns the finished jobs in the partitions that a plan adds to a native group. old is nil if the
// group is new. A group that had the queue among its topics, or returns to a partition, continues where it has stopped:
// skipping jobs that other groups finished while it was detached would lose them unnoticed.
func (qm *queueMachine) finishedAtStart(old *Group, plan *attachPlan) []*partitionJobs {
	m := qm.m
	if !m.next.Has(feature.FinishedJobs) {
		return nil
	}

	var ids []topic.PartitionID
	for _, a := range plan.changed {
		if a.Queue == plan.spec.DeadLetterTopic() || old != nil && old.Spec.Matches(a.Queue) {
			continue
		}

		queue, _ := m.next.Topic(a.Queue)
		for _, id := range queue.Partitions {
			if old == nil || m.groups.newPositions(old, []Position{{Partition: id}}) > 0 {
				ids = append(ids, id)
			}
		}
	}

	return qm.findFinished(ids)
}

// finishedAtReset returns the finished jobs in the partitions of a reset, if their queues keep records for the group.
func (qm *queueMachine) finishedAtReset(g *Group, c *ResetGroup) []*partitionJobs {
	var ids []topic.PartitionID
	for _, start := range c.Starts {
		if part := qm.m.parts[start.Partition]; part != nil && qm.Attachment(part.name, g.Name) != nil {
			ids = append(ids, part.id)
		}
	}

	slices.Sort(ids)
	return qm.findFinished(slices.Compact(ids))
}

// resetBytes is the most memory that a reset adds. The finished jobs replace the settled ranges of a cursor, so a group
// at its limit can still be reset.
func (gm *groupMachine) resetBytes(g *Group, c *ResetGroup, finished []*partitionJobs) int {
	bytes := gm.newPositions(g, c.Starts) * positionBytes
	for _, p := range finished {
		cursor, _ := gm.peekCursor(g, gm.m.parts[p.partition])
		bytes += max(rangeBytes*len(p.jobs)-cursor.recordBytes()-rangeBytes, 0) // The first range may end at the floor.
	}
	return bytes
}

// settledBytes is the most memory that settleFinished adds to a group without cursors.
func settledBytes(list []*partitionJobs) (bytes int) {
	for _, p := range list {
		bytes += positionBytes + rangeBytes*len(p.jobs)
	}
	return bytes
}

// settleFinished settles finished jobs in the cursors of a group. Call it after setPositions.
func (gm *groupMachine) settleFinished(g *Group, list []*partitionJobs) {
	for _, p := range list {
		p.jobs.settleIn(gm.editCursor(g, gm.m.parts[p.partition]))
	}
}

// rememberQueuesOf is rememberFinished for the queues of a group. Call it before the group loses its positions.
func (qm *queueMachine) rememberQueuesOf(group topic.Name) {
	for _, a := range qm.attachments.ofGroup(group) {
		qm.rememberQueue(a.Queue)
	}
}

// rememberQueue is rememberFinished for all partitions of a queue.
func (qm *queueMachine) rememberQueue(name topic.Name) {
	queue, _ := qm.m.next.Topic(name)
	qm.rememberFinished(queue.Partitions...)
}

// rememberFinished stores the finished jobs of partitions, before a change after which the groups would no longer show
// them. The queue's creator pays for the memory. If that would leave too little for its groups, the stored jobs stay
// as they are, because removing a group must never fail.
func (qm *queueMachine) rememberFinished(ids ...topic.PartitionID) {
	if qm.m.dryRun {
		return
	}

	for _, found := range qm.findFinished(ids) {
		creator := qm.m.next.TopicByIncarnation(qm.m.parts[found.partition].incarnation).CreatedBy
		growth := found.bytes() - qm.storedJobs(found.partition).bytes()
		if _, hasRoom := qm.m.checkGroupBytes(creator, growth+found.bytes()); hasRoom || growth <= 0 {
			qm.storeFinished(found, creator)
		}
	}
}

// storeFinished replaces the stored jobs of a partition. It checks no limit.
func (qm *queueMachine) storeFinished(next *partitionJobs, creator string) {
	qm.m.usage.groupBytes.add(creator, next.bytes()-qm.storedJobs(next.partition).bytes())

	if len(next.jobs) == 0 {
		btree.Delete(&qm.attachments.finished, next.partition)
	} else {
		btree.Set(&qm.attachments.finished, next.partition, next)
	}
}

// forgetFinished drops the stored jobs of a partition below an offset.
func (qm *queueMachine) forgetFinished(part *partition, low topic.Offset) {
	if stored := qm.storedJobs(part.id); stored != nil {
		creator := qm.m.next.TopicByIncarnation(part.incarnation).CreatedBy
		qm.storeFinished(&partitionJobs{part.id, stored.jobs.above(low)}, creator)
	}
}

// prepareCommit is called before a Kafka group stores an offset. It moves the offset past finished jobs, because the
// queue may delete those, and the group would then seem to have lost them.
func (qm *queueMachine) prepareCommit(g *KafkaGroup, o *CommittedOffset) {
	// Only consumers can cause this work with a commit, because it grows with the dead jobs of the queue.
	if old, ok := g.Offset(o.Partition); ok && old.consumed && (o.Offset < old.Offset || !o.consumed) {
		qm.rememberFinished(o.Partition)
	}

	o.Offset = qm.FinishedForKafka(o.Partition).Pass(o.Offset)
}

// rememberOffsets is rememberFinished for the partitions of some offsets.
func (qm *queueMachine) rememberOffsets(offsets []CommittedOffset) {
	ids := make([]topic.PartitionID, len(offsets))
	for i := range offsets {
		ids[i] = offsets[i].Partition
	}

	slices.Sort(ids)
	qm.rememberFinished(slices.Compact(ids)...)
}
