package state

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// UnprotectTopic turns the setting Protected off, which no other command does. Repeating it changes nothing.
type UnprotectTopic struct {
	Name topic.Name
	By   string
}

func (c *UnprotectTopic) fields(f *codec.Fields) {
	codec.Str(f, &c.Name, topic.MaxBytes)
	codec.Str(f, &c.By, principalBytesMax)
}

func (tm *topicMachine) onUnprotectTopic(c *UnprotectTopic, e *Effects) Result {
	old, r, ok := tm.findTopic(c.Name, 0)
	if !ok {
		return r
	}

	t := *old
	t.Spec.Protected = false
	tm.setTopic(&t, e)

	r.Topic = &t
	return r
}

// CheckSkipping returns an error if no group may be reset past records of the topic. A queue would delete them, so
// that would be a purge.
func (t *Topic) CheckSkipping() error {
	if !t.Spec.Queue {
		return nil
	}

	return setting.CheckUnprotected(t.Name, &t.Spec, "skip records, which this queue would delete")
}

// CheckDeadLetters returns an error if a topic has dead letters of a protected queue. The queue keeps a dead job only
// as long as its dead letter. action says what the caller wants to do with the topic, such as "remove it".
func (v *View) CheckDeadLetters(name topic.Name, action string) error {
	return v.checkDeadLetters(name, action, everyDeadLetter)
}

// CheckShortening is CheckDeadLetters for a shorter retention. That would also take the jobs that die later, so it is
// refused even if there are none yet.
func (v *View) CheckShortening(name topic.Name, action string) error {
	for queue := range v.ProtectedSources(name) {
		return fmt.Errorf("topic %s gets the dead jobs of the protected queue %s; to %s, first run: "+
			"waxwing topic unprotect %[2]s", name, queue.Name, action)
	}

	return nil
}

// DeadLetterGroups yields the groups that put dead letters into a topic, by name.
func (v *View) DeadLetterGroups(name topic.Name) iter.Seq[*Group] {
	return func(yield func(*Group) bool) {
		for g := range v.Groups("") {
			if name != "" && g.Spec.DeadLetterTopic() == name && !yield(g) {
				return
			}
		}
	}
}

// ProtectedSources yields the protected queues whose groups put dead letters into a topic. A queue may come repeatedly.
func (v *View) ProtectedSources(deadLetters topic.Name) iter.Seq[*Topic] {
	return func(yield func(*Topic) bool) {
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
func (v *View) checkDeadLetters(name topic.Name, action string, takes func(*Group, deadLetterRef) bool) error {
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
func (v *View) QueuesWithOriginals(g *Group, selects func(Position) bool) []*Topic {
	return v.queuesLosingOriginals(g, func(_ *Group, ref deadLetterRef) bool { return selects(Position(ref)) })
}

// queuesLosingOriginals returns, by name, the queues that keep a record for a dead letter that takes selects.
func (v *View) queuesLosingOriginals(g *Group, takes func(*Group, deadLetterRef) bool) []*Topic {
	queues := map[*Topic]bool{}
	for id := range partitionsOfGroup(&v.originals, g.ID) {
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

	return slices.SortedFunc(maps.Keys(queues), compareNames)
}

// protectionRefusal answers a command that the protection of a topic forbids.
func protectionRefusal(err error) Result {
	return Result{Status: StatusConflict, Text: err.Error()}
}

// protector checks the commands that may delete records (docs/internals/retention.md). Each
// check returns an error if a protected topic would lose records. It ignores partitions that do not exist.
type protector struct{ m *Machine }

// protectedTopic returns the topic of a partition if it is protected, and otherwise nil.
func (p protector) protectedTopic(id topic.PartitionID) *Topic {
	part := p.m.parts[id]
	if part == nil {
		return nil
	}

	t := p.m.next.TopicByIncarnation(part.incarnation)
	if t == nil || !t.Spec.Protected {
		return nil
	}

	return t
}

// checkDeadLetters is View.checkDeadLetters, but also sees the jobs that have died in the current entry.
func (p protector) checkDeadLetters(name topic.Name, action string, takes func(*Group, deadLetterRef) bool) error {
	// Cluster version 1 has no protection, and an early flush would change when its limits are reached.
	if !p.m.next.Has(feature.Protection) {
		return nil
	}

	p.m.groups.flushCursors()
	return p.m.next.checkDeadLetters(name, action, takes)
}

func (p protector) checkRemoval(t *Topic) error {
	if err := setting.CheckUnprotected(t.Name, &t.Spec, "remove it"); err != nil {
		return err
	}

	return p.checkDeadLetters(t.Name, "remove it", everyDeadLetter)
}

func (p protector) checkSettings(t *Topic, next *Spec) error {
	if err := setting.CheckProtection(t.Name, &t.Spec, next); err != nil {
		return err
	}

	action := setting.Shortening(&t.Spec, next)
	if p.m.next.Has(feature.LimitedQueues) {
		action = setting.AnyShortening(&t.Spec, next)
	}
	if action == "" {
		return nil
	}

	return cmp.Or(setting.CheckUnprotected(t.Name, &t.Spec, action), p.m.next.CheckShortening(t.Name, action))
}

func (p protector) checkGroupSettings(g *Group, next *GroupSpec) error {
	if next.DeadLetter == g.Spec.DeadLetter {
		return nil
	}

	return p.checkDeadLetters(g.Spec.DeadLetterTopic(), "change the dead-letter topic",
		func(owner *Group, _ deadLetterRef) bool { return owner.ID == g.ID })
}

func (p protector) checkPurge(c *PurgeTopic) error {
	below := map[topic.PartitionID]topic.Offset{}
	for _, low := range c.Offsets {
		below[low.Partition] = max(below[low.Partition], low.Low)
		if t := p.protectedTopic(low.Partition); t != nil {
			return setting.CheckUnprotected(t.Name, &t.Spec, "purge it")
		}
	}

	return p.checkDeadLetters(c.Name, "purge it",
		func(_ *Group, ref deadLetterRef) bool { return ref.Offset < below[ref.Partition] })
}

func (p protector) checkPurgeDead(g *Group, c *PurgeDead) error {
	// These are the group's cursors in its dead-letter topic, as they would be afterwards.
	after := map[topic.PartitionID]*Cursor{}

	for _, span := range c.Items {
		// Any other topic keeps a parked record when the group forgets it.
		t := p.protectedTopic(span.Partition)
		if t != nil && (t.Spec.Queue || t.Name == c.DeadLetter) {
			return setting.CheckUnprotected(t.Name, &t.Spec, "delete dead records from it")
		}

		part := p.m.parts[span.Partition]
		if part == nil || part.name != c.DeadLetter {
			continue
		}

		if after[part.id] == nil {
			cursor, _ := p.m.groups.peekCursor(g, part)
			after[part.id] = cursor.copy()
		}
		settleDeadLetters(after[part.id], part, span.Offset, span.Count)
	}

	// A purge deletes from the topic, so it can also take the dead letters of other groups.
	return p.checkDeadLetters(c.DeadLetter, "delete them", func(_ *Group, ref deadLetterRef) bool {
		return after[ref.Partition] != nil && after[ref.Partition].Settled(ref.Offset)
	})
}

func (p protector) checkReset(g *Group, c *ResetGroup) error {
	for _, start := range c.Starts {
		t := p.protectedTopic(start.Partition)
		if t == nil || !t.Spec.Queue {
			continue
		}

		cursor, _ := p.m.groups.peekCursor(g, p.m.parts[start.Partition])
		if start.Offset > cursor.AckFloor {
			return t.CheckSkipping()
		}
	}

	return nil
}

func (p protector) checkKafkaReset(c *ResetOffsets) error {
	g, exists := p.m.next.KafkaGroup(c.Group)
	if !exists {
		g = &KafkaGroup{}
	}

	for _, start := range c.Offsets {
		t := p.protectedTopic(start.Partition)
		if t == nil || !t.Spec.Queue {
			continue
		}

		from := p.m.parts[start.Partition].low
		if committed, ok := g.Offset(start.Partition); ok {
			from = max(from, committed.Offset)
		}
		if start.Offset > from {
			return t.CheckSkipping()
		}
	}

	return nil
}
