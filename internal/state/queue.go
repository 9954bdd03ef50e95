package state

import (
	"cmp"
	"fmt"
	"math"
	"math/bits"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Queue is a topic with the setting Queue, and its groups (docs/decisions/0740).
type Queue struct {
	*Topic
	view     *View
	groups   []*Group // also those that have it as their dead-letter topic
	kafka    []*KafkaGroup
	consumed bool // a group without filters consumes it
}

// Queues returns the queues that a group without filters consumes, by name.
func (v *View) Queues() (list []*Queue) {
	byName := map[topic.Name]*Queue{}
	v.Topics("", func(t *Topic) bool {
		if t.Spec.Queue {
			byName[t.Name] = &Queue{Topic: t, view: v}
			list = append(list, byName[t.Name])
		}
		return true
	})
	if len(list) == 0 {
		return nil
	}
	for g := range v.Groups("") {
		for _, q := range matchingQueues(&g.Spec, list, byName) {
			q.groups, q.consumed = append(q.groups, g), q.consumed || len(g.Spec.Filters) == 0
		}
		if q := byName[g.Spec.DeadLetterTopic()]; q != nil {
			q.groups = append(q.groups, g)
		}
	}
	for g := range v.KafkaGroups("") {
		for name := range v.kafkaTopics(g) {
			if q := byName[name]; q != nil {
				q.kafka, q.consumed = append(q.kafka, g), true
			}
		}
	}
	return slices.DeleteFunc(list, func(q *Queue) bool { return !q.consumed })
}

func matchingQueues(s *GroupSpec, all []*Queue, byName map[topic.Name]*Queue) (list []*Queue) {
	names, ok := literals(s.Topics)
	if !ok {
		return slices.DeleteFunc(slices.Clone(all), func(q *Queue) bool { return !s.Matches(q.Name) })
	}
	for _, name := range names {
		if q := byName[name]; q != nil {
			list = append(list, q)
		}
	}
	return list
}

// kafkaTopics returns the topics in which a group has an offset, or to which a member has subscribed.
func (v *View) kafkaTopics(g *KafkaGroup) map[topic.Name]bool {
	names := map[topic.Name]bool{}
	for o := range g.Offsets() {
		p, _ := v.Partition(o.Partition)
		names[p.Topic] = true
	}
	for i := range g.Members {
		for name := range g.Members[i].Topics(g.ProtocolType) {
			names[name] = true
		}
	}
	return names
}

// OffsetRange is the offsets from From to End-1.
type OffsetRange struct{ From, End topic.Offset }

// Needed returns the records of a partition that must be kept, in order: those that a group has not settled, dead ones
// that can be replayed, and those before the start of all groups. The ranges do not touch, and the last one has no end.
func (q *Queue) Needed(id topic.PartitionID) []OffsetRange {
	list := []OffsetRange{{q.view.Stable(id), math.MaxInt64}}
	for _, g := range q.kafka {
		var from topic.Offset
		if o, ok := g.Offset(id); ok {
			from = o.Offset
		}
		list = append(list, OffsetRange{from, math.MaxInt64})
	}
	start := topic.Offset(math.MaxInt64)
	for _, g := range q.groups {
		c, _ := q.view.Cursor(g.ID, id)
		if list = q.view.appendNeeded(list, g, c); len(g.Spec.Filters) == 0 && g.Spec.Matches(q.Name) {
			start = min(start, c.start)
		}
	}
	if p, _ := q.view.Partition(id); len(q.kafka) == 0 && start > p.Low {
		list = append(list, OffsetRange{p.Low, start})
	}
	slices.SortFunc(list, func(a, b OffsetRange) int { return cmp.Compare(a.From, b.From) })
	merged := list[:1]
	for _, r := range list[1:] {
		if last := &merged[len(merged)-1]; r.From <= last.End {
			last.End = max(last.End, r.End)
		} else {
			merged = append(merged, r)
		}
	}
	return merged
}

func (v *View) appendNeeded(list []OffsetRange, g *Group, c *Cursor) []OffsetRange {
	unsettled := c.AckFloor
	for from, end := range c.SettledAbove() {
		list, unsettled = append(list, OffsetRange{unsettled, from}), end
	}
	for at := range c.Parked() {
		list = append(list, OffsetRange{at, at + 1})
	}
	for at := range c.PendingReplays() {
		list = append(list, OffsetRange{at, at + 1})
	}
	for at, l := range c.letters.from(0) {
		if v.isOpen(g, l) {
			list = append(list, OffsetRange{at, at + 1})
		}
	}
	return append(list, OffsetRange{unsettled, math.MaxInt64})
}

// letterAt is the position of a dead letter.
type letterAt Position

func (letterAt) size() int                 { return 24 }
func (l *letterAt) fields(f *codec.Fields) { (*Position)(l).fields(f) }

// isOpen reports whether a group can still replay a dead letter.
func (v *View) isOpen(g *Group, l letterAt) bool {
	p, _ := v.Partition(l.Partition)
	c, ok := v.Cursor(g.ID, l.Partition)
	return ok && p.Topic == g.Spec.DeadLetterTopic() && !c.Settled(l.Offset)
}

func (v *View) inQueue(id topic.PartitionID) bool {
	p, _ := v.Partition(id)
	t, ok := v.Topic(p.Topic)
	return ok && t.Spec.Queue
}

// checkFilters refuses a group with filters that would become the only one of a queue, which would never empty.
func (m *Machine) checkFilters(s, before *GroupSpec) (err error) {
	if len(s.Filters) == 0 {
		return nil
	}
	consumed := m.next.Queues()
	m.next.TopicsOf(s, func(t *Topic) bool {
		if t.Spec.Queue && !before.Matches(t.Name) &&
			!slices.ContainsFunc(consumed, func(q *Queue) bool { return q.Name == t.Name }) {
			err = fmt.Errorf("the queue %s needs a group without filters first, since no other gets all its records; "+
				"or use one queue for each kind of record", t.Name)
		}
		return err == nil
	})
	return err
}

// checkNewQueue refuses to make a topic a queue while it may have the originals of dead letters, since only a queue
// notes where they are.
func (m *Machine) checkNewQueue(t *Topic) error {
	for g := range m.next.Groups("") {
		letters, ok := m.next.Topic(g.Spec.DeadLetterTopic())
		if !ok || !g.Spec.Matches(t.Name) {
			continue
		}
		var dead, open uint64
		for _, id := range t.Partitions {
			c, _ := m.peek(g, m.parts[id])
			dead += c.Dead
		}
		for _, id := range letters.Partitions {
			c, _ := m.peek(g, m.parts[id])
			open += c.Pending(m.parts[id].next)
		}
		if dead > 0 && open > 0 {
			return fmt.Errorf("as a queue, %s would delete the originals of the dead letters of group %s; "+
				"replay them, or purge the topic %s first", t.Name, g.Name, letters.Name)
		}
	}
	return nil
}

// keepOriginal notes the dead letter of a record in a queue, because a replay delivers the original. From time to time
// it forgets those that are settled, so that each call costs a few steps on average.
func (m *Machine) keepOriginal(g *Group, cur *Cursor, at topic.Offset, letter letterAt) {
	if every := uint64(1) << bits.Len(uint(cur.letters.len()/4)); cur.Dead%every == 0 {
		var settled []topic.Offset
		for at, l := range cur.letters.from(0) {
			if !m.next.isOpen(g, l) {
				settled = append(settled, at)
			}
		}
		for _, at := range settled {
			cur.letters = cur.letters.without(cur.edit, at, at+1)
		}
	}
	cur.letters = cur.letters.with(cur.edit, at, letter)
}
