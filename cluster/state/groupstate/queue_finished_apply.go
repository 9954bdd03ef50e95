package groupstate

import (
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// findFinished returns the finished jobs in some partitions. It leaves out those that have none, or are in no queue.
func (k *Checker) findFinished(ids []topic.PartitionID) (list []*partitionJobs) {
	if !k.Has(feature.FinishedJobs) || len(ids) == 0 {
		return nil
	}
	k.catchUp() // The view must have the settlements of this entry.

	queues := map[topic.Incarnation]*Queue{}
	for _, id := range ids {
		part := k.parts.Find(id)
		if part == nil || part.Low() == part.Next() {
			continue
		}

		t := k.TopicByIncarnation(part.Incarnation())
		if !t.Spec.Queue {
			continue
		}
		if queues[t.Incarnation] == nil {
			queues[t.Incarnation] = k.Queue(t)
		}

		// The view lacks the trims of this entry.
		if jobs := queues[t.Incarnation].FinishedJobs(id).above(part.Low()); len(jobs) > 0 {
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
func (k *Checker) finishedAtStart(old *Group, plan *attachPlan) []*partitionJobs {
	if !k.Has(feature.FinishedJobs) {
		return nil
	}

	var ids []topic.PartitionID
	for _, a := range plan.changed {
		if a.Queue == plan.spec.DeadLetterTopic() || old != nil && old.Spec.Matches(a.Queue) {
			continue
		}

		queue, _ := k.Topic(a.Queue)
		for _, id := range queue.Partitions {
			if old == nil || k.newPositions(old, []topic.Position{{Partition: id}}) > 0 {
				ids = append(ids, id)
			}
		}
	}

	return k.findFinished(ids)
}

// finishedAtReset returns the finished jobs in the partitions of a reset, if their queues keep records for the group.
func (k *Checker) finishedAtReset(g *Group, c *ResetGroup) []*partitionJobs {
	var ids []topic.PartitionID
	for _, start := range c.Starts {
		if part := k.parts.Find(start.Partition); part != nil && k.Attachment(part.Topic(), g.Name) != nil {
			ids = append(ids, part.ID())
		}
	}

	slices.Sort(ids)
	return k.findFinished(slices.Compact(ids))
}

// resetBytes is the most memory that a reset adds. The finished jobs replace the settled ranges of a cursor, so a group
// at its limit can still be reset.
func (k *Checker) resetBytes(g *Group, c *ResetGroup, finished []*partitionJobs) int {
	bytes := k.newPositions(g, c.Starts) * positionBytes
	for _, p := range finished {
		cursor, _ := k.peekCursor(g, k.parts.Find(p.partition))
		bytes += max(rangeBytes*len(p.jobs)-cursor.RecordBytes()-rangeBytes, 0) // The first range may end at the floor.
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
func (m *Machine) settleFinished(g *Group, list []*partitionJobs) {
	for _, p := range list {
		p.jobs.settleIn(m.editCursor(g, m.parts.Find(p.partition)))
	}
}

// rememberQueuesOf is rememberFinished for the queues of a group. Call it before the group loses its positions.
func (m *Machine) rememberQueuesOf(group topic.Name) {
	for _, a := range m.attachments.ofGroup(group) {
		m.rememberQueue(a.Queue)
	}
}

// rememberQueue is rememberFinished for all partitions of a queue.
func (m *Machine) rememberQueue(name topic.Name) {
	queue, _ := m.Topic(name)
	m.rememberFinished(queue.Partitions...)
}

// rememberFinished stores the finished jobs of partitions, before a change after which the groups would no longer show
// them. The queue's creator pays for the memory. If that would leave too little for its groups, the stored jobs stay
// as they are, because removing a group must never fail.
func (m *Machine) rememberFinished(ids ...topic.PartitionID) {

	for _, found := range m.findFinished(ids) {
		creator := m.TopicByIncarnation(m.parts.Find(found.partition).Incarnation()).CreatedBy
		growth := found.bytes() - m.storedJobs(found.partition).bytes()
		if _, hasRoom := m.checkGroupBytes(creator, growth+found.bytes()); hasRoom || growth <= 0 {
			m.storeFinished(found, creator)
		}
	}
}

// storeFinished replaces the stored jobs of a partition. It checks no limit.
func (m *Machine) storeFinished(next *partitionJobs, creator string) {
	m.usage.groupBytes.Add(creator, next.bytes()-m.storedJobs(next.partition).bytes())

	if len(next.jobs) == 0 {
		btree.Delete(&m.attachments.finished, next.partition)
	} else {
		btree.Set(&m.attachments.finished, next.partition, next)
	}
}

// forgetFinished drops the stored jobs of a partition below an offset.
func (m *Machine) forgetFinished(part *topicstate.LivePartition, low topic.Offset) {
	if stored := m.storedJobs(part.ID()); stored != nil {
		creator := m.TopicByIncarnation(part.Incarnation()).CreatedBy
		m.storeFinished(&partitionJobs{part.ID(), stored.jobs.above(low)}, creator)
	}
}

// prepareCommit is called before a Kafka group stores an offset. It moves the offset past finished jobs, because the
// queue may delete those, and the group would then seem to have lost them. Unless this is a dry run, beforeRewind is
// rememberFinished.
func (k *Checker) prepareCommit(g *KafkaGroup, o *CommittedOffset, beforeRewind func(...topic.PartitionID)) {
	// Only consumers can cause this work with a commit, because it grows with the dead jobs of the queue.
	if old, ok := g.Offset(o.Partition); ok && old.consumed && (o.Offset < old.Offset || !o.consumed) {
		beforeRewind(o.Partition)
	}

	o.Offset = k.FinishedForKafka(o.Partition).Pass(o.Offset)
}

// rememberOffsets is rememberFinished for the partitions of some offsets.
func (m *Machine) rememberOffsets(offsets []CommittedOffset) {
	ids := make([]topic.PartitionID, len(offsets))
	for i := range offsets {
		ids[i] = offsets[i].Partition
	}

	slices.Sort(ids)
	m.rememberFinished(slices.Compact(ids)...)
}
