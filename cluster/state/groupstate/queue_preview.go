package groupstate

import (
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// NeededOnlyBy counts the offsets that the queue would delete if it kept nothing for a group of either kind.
func (q *Queue) NeededOnlyBy(group topic.Name) (count uint64) {
	rest := &Queue{Topic: q.Topic, view: q.view}
	rest.groups = slices.DeleteFunc(slices.Clone(q.groups), func(g *Group) bool { return g.Name == group })
	rest.kafka = slices.DeleteFunc(slices.Clone(q.kafka), func(g *KafkaGroup) bool { return g.Name == group })
	if !rest.isConsumed() {
		return 0
	}

	for _, id := range q.Partitions {
		p, _ := q.view.Partition(id)
		stored := topic.OffsetRange{From: p.Low, End: p.Next}
		released := FinishedJobs(appendGaps(nil, stored, rest.Needed(id)))

		for _, needed := range q.Needed(id) {
			count += uint64(released.Count(needed))
		}
	}

	return count
}

// CommitsAcknowledge reports whether the commits of a Kafka group let a queue delete jobs.
func (v *GroupView) CommitsAcknowledge(queue, group topic.Name) bool {
	attachment := v.Attachment(queue, group)
	return !v.Has(feature.Attachments) || attachment != nil && len(attachment.consumers) > 0
}

// Originals counts the jobs that the queue keeps because a group can replay their dead letters.
func (q *Queue) Originals(g *Group) (count uint64) {
	for _, id := range q.Partitions {
		c, _ := q.view.Cursor(g.ID, id)
		count += q.view.replayableCount(g, c)
	}
	return count
}

// ConsumedAtMost returns the most offsets that a topic would delete as a queue of these groups. A queue deletes a
// record only if all its groups have passed it, so the group that is furthest ahead sets the bound.
func (v *GroupView) ConsumedAtMost(t *topicstate.Topic, groups []topic.Name) (count uint64) {
	for _, id := range t.Partitions {
		p, _ := v.Partition(id)

		var most topic.Offset
		for _, name := range groups {
			if g, isNative := v.Group(name); isNative && g.Spec.Matches(t.Name) {
				c, _ := v.Cursor(g.ID, id)
				most = max(most, c.AckFloor-max(p.Low, c.start)+topic.Offset(c.SettledCount()))
			} else if g, isKafka := v.KafkaGroup(name); isKafka {
				if o, committed := g.Offset(id); committed {
					most = max(most, o.Offset-p.Low)
				}
			}
		}

		// A former queue remembers the jobs that were finished then.
		most += v.FinishedForKafka(id).Count(topic.OffsetRange{From: p.Low, End: p.Next})
		count += uint64(min(most, p.Next-p.Low))
	}

	return count
}

// LowsAfterPurge returns the first offset that each partition of the group's dead-letter topic would have after a
// purge. It has only the partitions that the purge names.
func (v *GroupView) LowsAfterPurge(g *Group, c *PurgeDead) map[topic.PartitionID]topic.Offset {
	t, exists := v.Topic(c.DeadLetter)
	if !exists {
		return nil
	}

	cursors := map[topic.PartitionID]*Cursor{}
	for _, span := range c.Items {
		p, _ := v.Partition(span.Partition)
		if p.Topic != t.Name {
			continue
		}

		if cursors[p.ID] == nil {
			cursor, _ := v.Cursor(g.ID, p.ID)
			cursors[p.ID] = cursor.copy()
		}
		settleDeadLetters(cursors[p.ID], p.Next, span.Offset, span.Count)
	}

	var readers letterReaders
	if v.Has(feature.KeptLetters) {
		readers = v.readersOf(t)
	}

	lows := map[topic.PartitionID]topic.Offset{}
	for id, cursor := range cursors {
		p, _ := v.Partition(id)
		lows[id] = max(p.Low, readers.firstNeeded(v, id, topic.OffsetRange{From: p.Low, End: cursor.AckFloor}))
	}
	return lows
}
