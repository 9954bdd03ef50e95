package state

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"math/bits"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Queue is a topic with the setting Queue, and the groups that count for it (docs/decisions/0740).
type Queue struct {
	*Topic
	view   *View
	groups []*Group // also those that have it as their dead-letter topic
	kafka  []*KafkaGroup
}

// Queues returns the queues that may delete records, by name.
func (v *View) Queues() (list []*Queue) {
	if !v.HasAttachments() {
		list = v.queuesWithMatchingGroups()
	}

	for review := range v.attachments.reviews.all() {
		if review.due == 0 {
			t, _ := v.Topic(review.queue)
			list = append(list, v.Queue(t))
		}
	}

	return slices.DeleteFunc(list, func(q *Queue) bool { return !q.isConsumed() })
}

// Queue returns a topic that is a queue, with the groups that count for it.
func (v *View) Queue(t *Topic) *Queue {
	var names []topic.Name
	if !v.HasAttachments() {
		names = v.MatchingGroups(t.Name)
	}
	for _, a := range v.attachments.ofQueue(t.Name) {
		names = append(names, a.Group)
	}

	q := &Queue{Topic: t, view: v}
	for _, name := range names {
		if g, ok := v.Group(name); ok {
			q.groups = append(q.groups, g)
		} else if g, ok := v.KafkaGroup(name); ok {
			q.kafka = append(q.kafka, g)
		}
	}

	return q
}

// isConsumed reports whether a group can empty the queue. The others only hold records back.
func (q *Queue) isConsumed() bool {
	return slices.ContainsFunc(q.groups, q.emptiedBy) || slices.ContainsFunc(q.kafka, q.emptiedByKafka)
}

func (q *Queue) emptiedBy(g *Group) bool { return len(g.Spec.Filters) == 0 && g.Spec.Matches(q.Name) }

func (q *Queue) emptiedByKafka(g *KafkaGroup) bool {
	return !q.view.HasAttachments() || len(q.view.Attachment(q.Name, g.Name).consumers) > 0
}

// queuesWithMatchingGroups returns all queues as cluster version 1 sees them, in one pass over the groups.
func (v *View) queuesWithMatchingGroups() (list []*Queue) {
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
			q.groups = append(q.groups, g)
		}
		if q := byName[g.Spec.DeadLetterTopic()]; q != nil {
			q.groups = append(q.groups, g)
		}
	}

	for g := range v.KafkaGroups("") {
		for _, name := range v.kafkaTopics(g) {
			if q := byName[name]; q != nil {
				q.kafka = append(q.kafka, g)
			}
		}
	}

	return list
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

// kafkaTopics returns the topics in which a group has an offset, or to which its last members have subscribed, sorted.
func (v *View) kafkaTopics(g *KafkaGroup) []topic.Name {
	names := append(g.topics(), v.attachments.history(g.Name).topics...)
	for o := range g.Offsets() {
		p, _ := v.Partition(o.Partition)
		names = append(names, p.Topic)
	}

	slices.Sort(names)
	return slices.Compact(names)
}

// topics returns the topics to which the members have subscribed, sorted.
func (g *KafkaGeneration) topics() []topic.Name {
	names := map[topic.Name]bool{}
	for i := range g.Members {
		for name := range g.Members[i].Topics(g.ProtocolType) {
			names[name] = true
		}
	}

	return slices.Sorted(maps.Keys(names))
}

// Needed returns the records of a partition that must be kept, in order: those that a group has not settled, dead ones
// that can be replayed, and those that nobody has consumed. The ranges do not touch, and the last one has no end.
func (q *Queue) Needed(id topic.PartitionID) []OffsetRange {
	list := []OffsetRange{{q.view.Stable(id), math.MaxInt64}}
	for _, g := range q.kafka {
		var from topic.Offset
		if o, ok := g.Offset(id); ok {
			from = o.Offset
		}
		list = append(list, OffsetRange{from, math.MaxInt64})
	}
	for _, g := range q.groups {
		c, _ := q.view.Cursor(g.ID, id)
		list = q.view.appendNeeded(list, g, c)
	}
	if r := q.unconsumed(id); r.From < r.End {
		list = append(list, r)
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

// unconsumed returns the records of a partition that stay even if no group holds them back: those after the last Kafka
// commit of a consumer, and before the start of all native groups without filters. The range may be empty.
func (q *Queue) unconsumed(id topic.PartitionID) OffsetRange {
	if !q.view.HasAttachments() && len(q.kafka) > 0 { // In cluster version 1, every commit is that of a consumer.
		return OffsetRange{}
	}

	p, _ := q.view.Partition(id)
	r := OffsetRange{From: p.Low, End: math.MaxInt64}

	for _, g := range q.kafka {
		if o, ok := g.Offset(id); ok && o.consumed {
			r.From = max(r.From, o.Offset)
		}
	}
	for _, g := range q.groups {
		if q.emptiedBy(g) {
			c, _ := q.view.Cursor(g.ID, id)
			r.End = min(r.End, c.start)
		}
	}

	return r
}

// Unconsumed counts the records that stay even if no group holds them back.
func (q *Queue) Unconsumed() (count uint64) {
	for _, id := range q.Partitions {
		r := q.unconsumed(id)
		end := min(r.End, q.view.NextOffset(id))
		count += uint64(max(end-r.From, 0))
	}

	return count
}

// Groups describes the groups that count, and what each of them holds back.
func (q *Queue) Groups() (list []protocol.AttachedGroup) {
	for _, g := range q.groups {
		info := protocol.AttachedGroup{Name: string(g.Name), Kind: protocol.GroupNative, Empties: q.emptiedBy(g)}
		for _, id := range q.Partitions {
			c, _ := q.view.Cursor(g.ID, id)
			info.Pending += c.Pending(q.view.NextOffset(id))
			info.Dead += uint64(c.ParkedCount()) + q.view.openLetters(g, c)
		}
		list = append(list, info)
	}

	for _, g := range q.kafka {
		info := protocol.AttachedGroup{Name: string(g.Name), Kind: protocol.GroupKafka, Empties: q.emptiedByKafka(g)}
		for _, id := range q.Partitions {
			p, _ := q.view.Partition(id)
			from := p.Low
			if o, ok := g.Offset(id); ok {
				from = max(from, o.Offset)
			}
			info.Pending += uint64(max(p.Next-from, 0))
		}
		list = append(list, info)
	}

	return list
}

// KeepsOriginals reports whether a queue keeps records because the group can still replay their dead letters.
func (v *View) KeepsOriginals(queue *Topic, g *Group) bool {
	return slices.ContainsFunc(queue.Partitions, func(id topic.PartitionID) bool {
		c, _ := v.Cursor(g.ID, id)
		return v.openLetters(g, c) > 0
	})
}

func (v *View) openLetters(g *Group, c *Cursor) (count uint64) {
	for _, letter := range c.letters.from(0) {
		if v.isOpen(g, letter) {
			count++
		}
	}

	return count
}

func (v *View) appendNeeded(list []OffsetRange, g *Group, c *Cursor) []OffsetRange {
	unsettled := c.AckFloor
	for from, end := range c.SettledAbove() {
		list = append(list, OffsetRange{unsettled, from})
		unsettled = end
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

// checkFilters refuses a group with filters that would become the only one of a queue, which would never empty. With
// attachments it looks only at queues on which the caller has a right, so that a stranger learns nothing.
func (v *View) checkFilters(s, before *GroupSpec, rights *QueueRights) error {
	attaches := map[topic.Incarnation]bool{}
	for _, right := range rights.Queues {
		attaches[right.Queue] = true
	}

	for _, t := range v.UnconsumedQueues(s, before) {
		if !v.HasAttachments() || attaches[t.Incarnation] {
			return fmt.Errorf("the queue %s needs a group without filters first, since no other gets all its records; "+
				"or use one queue for each kind of record", t.Name)
		}
	}

	return nil
}

// UnconsumedQueues returns the queues that no group empties, and that are new to a group with filters.
func (v *View) UnconsumedQueues(s, before *GroupSpec) (queues []*Topic) {
	if len(s.Filters) == 0 {
		return nil
	}

	consumed := map[topic.Name]bool{}
	for _, q := range v.Queues() {
		consumed[q.Name] = true
	}

	v.TopicsOf(s, func(t *Topic) bool {
		if t.Spec.Queue && !before.Matches(t.Name) && !consumed[t.Name] && !v.AwaitsReview(t.Name) {
			queues = append(queues, t)
		}
		return true
	})

	return queues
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
