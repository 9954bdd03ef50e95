package groupstate

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// CheckDeadLetters returns an error if a topic has dead letters of a protected queue. The queue keeps a dead job only
// as long as its dead letter. action says what the caller wants to do with the topic, such as "remove it".
func (v *GroupView) CheckDeadLetters(name topic.Name, action string) error {
	return v.checkDeadLetters(name, action, everyDeadLetter)
}

// CheckShortening is CheckDeadLetters for a shorter retention. That would also take the jobs that die later, so it is
// refused even if there are none yet.
func (v *GroupView) CheckShortening(name topic.Name, action string) error {
	for queue := range v.ProtectedSources(name) {
		return fmt.Errorf("topic %s gets the dead jobs of the protected queue %s; to %s, first run: "+
			"waxwing topic unprotect %[2]s", name, queue.Name, action)
	}

	return nil
}

// ProtectedSources yields the protected queues whose groups put dead letters into a topic. A queue may come repeatedly.
func (v *GroupView) ProtectedSources(deadLetters topic.Name) iter.Seq[*topicstate.Topic] {
	return func(yield func(*topicstate.Topic) bool) {
		for g := range v.DeadLetterGroups(deadLetters) {
			for _, queue := range v.CountingQueues(g.Name) {
				if queue.Spec.Protected && !yield(queue) {
					return
				}
			}
		}
	}
}

func everyDeadLetter(*Group, deadLetterRef) bool { return true }

// checkDeadLetters is CheckDeadLetters for the dead letters that a change would take from their groups.
func (v *GroupView) checkDeadLetters(name topic.Name, action string, takes func(*Group, deadLetterRef) bool) error {
	for g := range v.DeadLetterGroups(name) {
		for _, queue := range v.queuesLosingOriginals(g, takes) {
			if queue.Spec.Protected {
				return fmt.Errorf("topic %s has dead jobs of the protected queue %s; to %s, first replay them, or run: "+
					"waxwing topic unprotect %[2]s", name, queue.Name, action)
			}
		}
	}

	return nil
}

// QueuesWithOriginals returns the queues that keep records because the group can still replay their dead letters.
// Only the dead letters at the selected positions count.
func (v *GroupView) QueuesWithOriginals(g *Group, selects func(topic.Position) bool) []*topicstate.Topic {
	return v.queuesLosingOriginals(g, func(_ *Group, ref deadLetterRef) bool { return selects(topic.Position(ref)) })
}

// queuesLosingOriginals returns, by name, the queues that keep a record for a dead letter that takes selects.
func (v *GroupView) queuesLosingOriginals(g *Group, takes func(*Group, deadLetterRef) bool) []*topicstate.Topic {
	queues := map[*topicstate.Topic]bool{}
	for id := range v.OriginalPartitions(g.ID) {
		p, _ := v.Partition(id)
		queue, exists := v.Topic(p.Topic)
		if !exists || queues[queue] || !v.countsFor(g, queue) {
			continue
		}

		c, _ := v.Cursor(g.ID, id)
		for _, ref := range sparseFrom(c.deadLetters, 0) {
			if takes(g, ref) && v.canReplay(g, ref) {
				queues[queue] = true
				break
			}
		}
	}

	return slices.SortedFunc(maps.Keys(queues), topicstate.CompareNames)
}

// ProtectionRefusal answers a command that the protection of a topic forbids.
func ProtectionRefusal(err error) apply.Result {
	return apply.Result{Status: apply.StatusConflict, Text: err.Error()}
}

// The checks below are for the commands that may delete records (docs/internals/storage.md). They ignore partitions
// that do not exist.

// protectedTopic returns the topic of a partition if it is protected, and otherwise nil.
func (k *Checker) protectedTopic(id topic.PartitionID) *topicstate.Topic {
	part := k.parts.Find(id)
	if part == nil {
		return nil
	}

	t := k.TopicByIncarnation(part.Incarnation())
	if t == nil || !t.Spec.Protected {
		return nil
	}

	return t
}

// checkCurrentDeadLetters is checkDeadLetters, but also sees the jobs that have died in the current entry.
func (k *Checker) checkCurrentDeadLetters(name topic.Name, action string,
	takes func(*Group, deadLetterRef) bool) error {
	// Cluster version 1 has no protection, and an early flush would change when its limits are reached.
	if !k.Has(feature.Protection) {
		return nil
	}

	k.catchUp()
	return k.checkDeadLetters(name, action, takes)
}

// CheckRemoval returns an error if a protected topic would lose records by the removal of t.
func (k *Checker) CheckRemoval(t *topicstate.Topic) error {
	if err := setting.CheckUnprotected(t.Name, &t.Spec, "remove it"); err != nil {
		return err
	}

	return k.checkCurrentDeadLetters(t.Name, "remove it", everyDeadLetter)
}

// CheckSettings returns an error if a protected topic would lose records by the next settings of t.
func (k *Checker) CheckSettings(t *topicstate.Topic, next *protocol.TopicSpec) error {
	if err := setting.CheckProtection(t.Name, &t.Spec, next); err != nil {
		return err
	}

	action := setting.Shortening(&t.Spec, next)
	if k.Has(feature.LimitedQueues) {
		action = setting.AnyShortening(&t.Spec, next)
	}
	if action == "" {
		return nil
	}

	return cmp.Or(setting.CheckUnprotected(t.Name, &t.Spec, action), k.CheckShortening(t.Name, action))
}

func (k *Checker) checkGroupSettings(g *Group, next *protocol.GroupSpec) error {
	if next.DeadLetter == g.Spec.DeadLetter {
		return nil
	}

	return k.checkCurrentDeadLetters(g.Spec.DeadLetterTopic(), "change the dead-letter topic",
		func(owner *Group, _ deadLetterRef) bool { return owner.ID == g.ID })
}

// CheckPurge returns an error if a protected topic would lose records by the purge of a topic.
func (k *Checker) CheckPurge(name topic.Name, offsets []topicstate.LowOffset) error {
	below := map[topic.PartitionID]topic.Offset{}
	for _, low := range offsets {
		below[low.Partition] = max(below[low.Partition], low.Low)
		if t := k.protectedTopic(low.Partition); t != nil {
			return setting.CheckUnprotected(t.Name, &t.Spec, "purge it")
		}
	}

	return k.checkCurrentDeadLetters(name, "purge it",
		func(_ *Group, ref deadLetterRef) bool { return ref.Offset < below[ref.Partition] })
}

func (k *Checker) checkProtectedDead(g *Group, c *PurgeDead) error {
	// These are the group's cursors in its dead-letter topic, as they would be afterwards.
	after := map[topic.PartitionID]*Cursor{}

	for _, span := range c.Items {
		// Any other topic keeps a parked record when the group forgets it.
		t := k.protectedTopic(span.Partition)
		if t != nil && (t.Spec.Queue || t.Name == c.DeadLetter) {
			return setting.CheckUnprotected(t.Name, &t.Spec, "delete dead records from it")
		}

		part := k.parts.Find(span.Partition)
		if part == nil || part.Topic() != c.DeadLetter {
			continue
		}

		if after[part.ID()] == nil {
			cursor, _ := k.peekCursor(g, part)
			after[part.ID()] = cursor.copy()
		}
		settleDeadLetters(after[part.ID()], part.Next(), span.Offset, span.Count)
	}

	// A purge deletes from the topic, so it can also take the dead letters of other groups.
	return k.checkCurrentDeadLetters(c.DeadLetter, "delete them", func(_ *Group, ref deadLetterRef) bool {
		return after[ref.Partition] != nil && after[ref.Partition].Settled(ref.Offset)
	})
}

func (k *Checker) checkReset(g *Group, c *ResetGroup) error {
	for _, start := range c.Starts {
		t := k.protectedTopic(start.Partition)
		if t == nil || !t.Spec.Queue {
			continue
		}

		cursor, _ := k.peekCursor(g, k.parts.Find(start.Partition))
		if start.Offset > cursor.AckFloor {
			return t.CheckSkipping()
		}
	}

	return nil
}

func (k *Checker) checkKafkaReset(c *ResetOffsets) error {
	g, exists := k.KafkaGroup(c.Group)
	if !exists {
		g = &KafkaGroup{}
	}

	for _, start := range c.Offsets {
		t := k.protectedTopic(start.Partition)
		if t == nil || !t.Spec.Queue {
			continue
		}

		from := k.parts.Find(start.Partition).Low()
		if committed, ok := g.Offset(start.Partition); ok {
			from = max(from, committed.Offset)
		}
		if start.Offset > from {
			return t.CheckSkipping()
		}
	}

	return nil
}
