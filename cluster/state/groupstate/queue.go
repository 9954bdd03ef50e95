package groupstate

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"math/bits"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Queue is a topic with the setting Queue, and the groups for which it keeps records (docs/internals/groups.md).
type Queue struct {
	*topicstate.Topic
	view   *GroupView
	groups []*Group // includes the groups that use the queue as their dead-letter topic
	kafka  []*KafkaGroup
}

// Queues returns the queues that may delete records, by name: they await no review, and some group empties them.
func (v *GroupView) Queues() (list []*Queue) {
	if !v.Has(feature.Attachments) {
		list = v.queuesWithMatchingGroups()
	}

	for review := range btree.All(&v.attachments.reviews) {
		if review.due == 0 {
			t, _ := v.Topic(review.queue)
			list = append(list, v.Queue(t))
		}
	}

	return slices.DeleteFunc(list, func(q *Queue) bool { return !q.isConsumed() })
}

// Queue returns a topic that is a queue, with the groups that count for it.
func (v *GroupView) Queue(t *topicstate.Topic) *Queue {
	var names []topic.Name
	if !v.Has(feature.Attachments) {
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

// isConsumed reports whether any group can empty the queue. Other groups, such as those with filters, only keep records
// from being deleted.
func (q *Queue) isConsumed() bool {
	return slices.ContainsFunc(q.groups, q.emptiedBy) || slices.ContainsFunc(q.kafka, q.emptiedByKafka)
}

func (q *Queue) emptiedBy(g *Group) bool { return len(g.Spec.Filters) == 0 && g.Spec.Matches(q.Name) }

func (q *Queue) emptiedByKafka(g *KafkaGroup) bool {
	return q.view.CommitsAcknowledge(q.Name, g.Name)
}

// kafkaTopics returns the topics in which a group has an offset or a partition, or that its last members name, sorted.
func (v *GroupView) kafkaTopics(g *KafkaGroup) []topic.Name {
	names := append(g.topics(math.MaxInt), v.attachments.history(g.Name).topics...)
	for o := range g.Offsets() {
		p, _ := v.Partition(o.Partition)
		names = append(names, p.Topic)
	}

	for i := range g.Members {
		for _, owned := range g.Members[i].Owned {
			if p, ok := v.Partition(owned.ID); ok {
				names = append(names, p.Topic)
			}
		}
	}

	slices.Sort(names)
	return slices.Compact(names)
}

// namesTopic reports whether the present or last members of a group name a topic. Unlike kafkaTopics it builds no list,
// because the members can have millions of names.
func (v *GroupView) namesTopic(g *KafkaGroup, name topic.Name) bool {
	for i := range g.Members {
		if g.Members[i].namesTopic(g.ProtocolType, name) {
			return true
		}
	}

	return slices.Contains(v.attachments.history(g.Name).topics, name)
}

// partitionFinder returns a function that reports whether a group has an offset or a partition in a topic.
func (v *GroupView) partitionFinder(name topic.Name) func(*KafkaGroup) bool {
	t, exists := v.Topic(name)
	if !exists {
		return func(*KafkaGroup) bool { return false }
	}

	ids := slices.Sorted(slices.Values(t.Partitions))
	inTopic := func(id topic.PartitionID) bool {
		_, found := slices.BinarySearch(ids, id)
		return found
	}

	return func(g *KafkaGroup) bool {
		for o := range btree.From(&g.offsets, ids[0]) {
			if o.Partition > ids[len(ids)-1] {
				break
			}
			if inTopic(o.Partition) {
				return true
			}
		}

		for i := range g.Members {
			for _, owned := range g.Members[i].Owned {
				if inTopic(owned.ID) {
					return true
				}
			}
		}
		return false
	}
}

// topics returns the first of the topics to which the members have subscribed by name, sorted.
func (g *KafkaGeneration) topics(limit int) (names []topic.Name) {
	isFull := false
	keepFirst := func() {
		slices.Sort(names)
		names = slices.Compact(names)
		isFull = len(names) >= limit
		names = names[:min(len(names), limit)]
	}

	// The members can have millions of names, so those that cannot be among the first are not even sorted.
	for i := range g.Members {
		for name := range g.Members[i].Topics(g.ProtocolType) {
			if isFull && name >= names[limit-1] {
				continue
			}

			names = append(names, name)
			if len(names)/2 >= limit {
				keepFirst()
			}
		}
	}

	keepFirst()
	return names
}

// Principals returns the identities of the members, sorted.
func (g *KafkaGeneration) Principals() []string {
	names := map[string]bool{}
	for i := range g.Members {
		names[g.Members[i].Principal] = true
	}

	return slices.Sorted(maps.Keys(names))
}

// Needed returns the records of a partition that must be kept, in order: those that a group has not settled, dead ones
// that can be replayed, and those that nobody has consumed. The ranges do not touch, and the last one has no end.
// It takes time for each dead or failed job, so a caller that repeats it should use a NeedsCache.
func (q *Queue) Needed(id topic.PartitionID) []topic.OffsetRange {
	return q.needed(id, &cursorReader{view: q.view})
}

func (q *Queue) needed(id topic.PartitionID, cursors *cursorReader) []topic.OffsetRange {
	// Nobody has consumed the records of open transactions, or future ones.
	list := []topic.OffsetRange{{From: q.view.Stable(id), End: math.MaxInt64}}

	// A Kafka group needs the unfinished records from its committed offset on, or all of them if it has committed none.
	p, _ := q.view.Partition(id)
	finished := q.view.FinishedForKafka(id)
	unread := topic.OffsetRange{From: math.MaxInt64, End: math.MaxInt64}
	for _, g := range q.kafka {
		o, ok := g.Offset(id)
		if !ok && len(finished) == 0 {
			return []topic.OffsetRange{{From: 0, End: math.MaxInt64}}
		}
		if !ok {
			unread.From = p.Low
			break
		}
		unread.From = min(unread.From, max(o.Offset, p.Low))
	}
	list = appendGaps(list, unread, finished)

	// A group that needs all records decides the result. Every group without a cursor does, so the work is bounded by the
	// limit on cursors, and not by groups times partitions.
	for _, g := range q.groups {
		list = cursors.appendNeeded(list, g, id)
		if list[len(list)-1].From <= p.Low {
			return merged(list)
		}
	}

	return merged(appendGaps(list, q.unconsumed(id), finished))
}

// merged sorts ranges, and joins those that overlap or touch. It reuses the list, which must not be empty.
func merged(list []topic.OffsetRange) []topic.OffsetRange {
	slices.SortFunc(list, func(a, b topic.OffsetRange) int { return cmp.Compare(a.From, b.From) })
	joined := list[:1]
	for _, r := range list[1:] {
		if last := &joined[len(joined)-1]; r.From <= last.End {
			last.End = max(last.End, r.End)
		} else {
			joined = append(joined, r)
		}
	}
	return joined
}

// unconsumed returns the records of a partition that nobody has consumed, and that stay even if no group needs them.
// They lie after the highest Kafka commit of a consumer, and before the start of every native group without filters.
// The range may be empty.
func (q *Queue) unconsumed(id topic.PartitionID) topic.OffsetRange {
	if !q.view.Has(feature.Attachments) && len(q.kafka) > 0 { // In cluster version 1, every commit is that of a consumer.
		return topic.OffsetRange{}
	}

	p, _ := q.view.Partition(id)
	r := topic.OffsetRange{From: p.Low, End: math.MaxInt64}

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
		r.End = min(r.End, q.view.NextOffset(id))
		count += uint64(max(r.End-r.From, 0) - q.view.FinishedForKafka(id).Count(r))
	}

	return count
}

// Finished returns the most offsets of a partition that one group has acknowledged or committed, and that retention has
// not passed. Only groups that can empty the queue count.
func (q *Queue) Finished(id topic.PartitionID) (most uint64) {
	p, _ := q.view.Partition(id)
	if p.Low == p.Next {
		return 0
	}

	for _, g := range q.groups {
		c, _ := q.view.Cursor(g.ID, id)
		if q.emptiedBy(g) {
			covered := uint64(max(p.Next-max(p.Low, c.start), 0))
			unfinished := c.Pending(p.Next) + uint64(c.ParkedCount()) + q.view.replayableCount(g, c)
			most = max(most, covered-min(unfinished, covered))
		}
	}

	for _, g := range q.kafka {
		if o, ok := g.Offset(id); ok && q.emptiedByKafka(g) {
			most = max(most, uint64(max(min(o.Offset, p.Next)-p.Low, 0)))
		}
	}

	return most
}

// Groups describes the groups for which the queue keeps records, and how many records each of them needs.
func (q *Queue) Groups() (list []protocol.AttachedGroup) {
	for _, g := range q.groups {
		info := protocol.AttachedGroup{Name: string(g.Name), Kind: protocol.GroupNative, Empties: q.emptiedBy(g)}
		for _, id := range q.Partitions {
			c, _ := q.view.Cursor(g.ID, id)
			info.Pending += c.Pending(q.view.NextOffset(id))
			info.Dead += uint64(c.ParkedCount()) + q.view.replayableCount(g, c)
		}
		list = append(list, info)
	}

	for _, g := range q.kafka {
		info := protocol.AttachedGroup{Name: string(g.Name), Kind: protocol.GroupKafka, Empties: q.emptiedByKafka(g)}
		for _, id := range q.Partitions {
			// A committed offset may lie outside the partition, on either side.
			p, _ := q.view.Partition(id)
			from := p.Low
			if o, ok := g.Offset(id); ok {
				from = max(from, o.Offset)
			}
			finished := q.view.FinishedForKafka(id).Count(topic.OffsetRange{From: from, End: p.Next})
			info.Pending += uint64(max(p.Next-from, 0) - finished)
		}
		list = append(list, info)
	}

	return list
}

// replayableCount counts the records of a cursor whose dead letters the group can still replay.
func (v *GroupView) replayableCount(g *Group, c *Cursor) (count uint64) {
	for _, ref := range sparseFrom(c.deadLetters, 0) {
		if v.canReplay(g, ref) {
			count++
		}
	}

	return count
}

// appendNeeded appends the ranges that a native group still needs in a partition. They are not sorted.
func (r *cursorReader) appendNeeded(list []topic.OffsetRange, g *Group, id topic.PartitionID) []topic.OffsetRange {
	c := r.cursor(g, id)
	unsettled := c.AckFloor
	for from, end := range c.SettledAbove() {
		list = append(list, topic.OffsetRange{From: unsettled, End: from})
		unsettled = end
	}

	for at := range c.Parked() {
		list = append(list, topic.OffsetRange{From: at, End: at + 1})
	}

	for at := range c.PendingReplays() {
		list = append(list, topic.OffsetRange{From: at, End: at + 1})
	}

	for at, ref := range sparseFrom(c.deadLetters, 0) {
		if r.view.canReplayAt(g, r.cursor(g, ref.Partition), ref) {
			list = append(list, topic.OffsetRange{From: at, End: at + 1})
		}
	}
	return append(list, topic.OffsetRange{From: unsettled, End: math.MaxInt64})
}

// deadLetterRef is the position of a dead letter.
type deadLetterRef topic.Position

func (deadLetterRef) size() int                 { return 24 }
func (r *deadLetterRef) Fields(f *codec.Fields) { field.Position((*topic.Position)(r), f) }

// canReplay reports whether a group can still replay a dead letter.
func (v *GroupView) canReplay(g *Group, ref deadLetterRef) bool {
	c, _ := v.Cursor(g.ID, ref.Partition)
	return v.canReplayAt(g, c, ref)
}

// canReplayAt is canReplay with the group's cursor in the dead letter's partition, or nil if that does not exist.
func (v *GroupView) canReplayAt(g *Group, c *Cursor, ref deadLetterRef) bool {
	p, _ := v.Partition(ref.Partition)
	return c != nil && p.Topic == g.Spec.DeadLetterTopic() && !c.Settled(ref.Offset)
}

func (v *GroupView) inQueue(id topic.PartitionID) bool {
	p, _ := v.Partition(id)
	t, ok := v.Topic(p.Topic)
	return ok && t.Spec.Queue
}

// checkFilters refuses a group with filters if no other group empties one of its queues, because that queue would grow
// for ever. With attachments, it checks only the queues on which the caller has a right, so that the error reveals
// nothing about other queues.
func (v *GroupView) checkFilters(s, before *protocol.GroupSpec, rights *QueueRights) error {
	attaches := map[topic.Incarnation]bool{}
	for _, right := range rights.Queues {
		attaches[right.Queue] = true
	}

	isChecked := func(t *topicstate.Topic) bool { return !v.Has(feature.Attachments) || attaches[t.Incarnation] }
	if t := v.UnconsumedQueue(s, before, isChecked); t != nil {
		return fmt.Errorf("the queue %s needs a group without filters first, because a group with filters leaves some "+
			"records unhandled; create one, or use one queue for each kind of record", t.Name)
	}

	return nil
}

// UnconsumedQueue returns the first selected queue that no group empties, among those that a group gains when its
// settings change from before to s. It returns nil if there is none. A group without filters empties its queues itself.
func (v *GroupView) UnconsumedQueue(s, before *protocol.GroupSpec,
	selects func(*topicstate.Topic) bool) (queue *topicstate.Topic) {
	if len(s.Filters) == 0 {
		return nil
	}

	isConsumed := func(t *topicstate.Topic) bool { return v.Queue(t).isConsumed() }
	if !v.Has(feature.Attachments) { // Queue would then make a pass over all groups for each queue.
		consumed := map[topic.Name]bool{}
		for _, q := range v.Queues() {
			consumed[q.Name] = true
		}
		isConsumed = func(t *topicstate.Topic) bool { return consumed[t.Name] }
	}

	had := matcherOf(before)
	v.TopicsOf(s, func(t *topicstate.Topic) bool {
		if t.Spec.Queue && selects(t) && !had(t.Name) && !v.AwaitsReview(t.Name) && !isConsumed(t) {
			queue = t
		}
		return queue == nil
	})

	return queue
}

// CheckNewQueue refuses to turn a topic into a queue while it may hold the originals of dead letters. A replay needs
// the originals, but only a queue tracks which records they are, so the new queue would delete them.
func (k *Checker) CheckNewQueue(t *topicstate.Topic) error {
	cursors := k.cursorsIn(t)
	deadLetterTopics := map[*topicstate.Topic]*deadLetterCounter{}

	for g := range k.Groups("") {
		if len(cursors[g.ID]) == 0 { // Without a cursor, none of its records has died.
			continue
		}

		deadLetterTopic, ok := k.Topic(g.Spec.DeadLetterTopic())
		if !ok || !g.Spec.Matches(t.Name) {
			continue
		}

		if deadLetterTopics[deadLetterTopic] == nil {
			deadLetterTopics[deadLetterTopic] = k.newDeadLetterCounter(deadLetterTopic)
		}
		letters, hasCursor := deadLetterTopics[deadLetterTopic].unsettled(g)

		var dead, harmless uint64
		for _, part := range cursors[g.ID] {
			c, _ := k.peekCursor(g, part)
			dead += c.Dead

			// Without a cursor among the dead letters, no replay has used one of them. Otherwise the count of replays
			// proves nothing, because a restore can list a dead job twice.
			copied := uint64(c.deadLetters.len())
			if !hasCursor {
				copied = max(copied, c.Replays)
			}
			harmless += min(c.Dead, uint64(c.ParkedCount())+copied)
		}

		// The queue will keep the dead records that its cursors list, as they do after the restore of a former queue.
		if k.Has(feature.FormerQueues) {
			dead -= harmless
			letters -= min(letters, k.trackedDeadLetters(g))
		}

		if dead > 0 && letters > 0 {
			return fmt.Errorf("as a queue, %s would delete the originals of the dead letters of group %s; "+
				"replay them, or purge the topic %s first", t.Name, g.Name, deadLetterTopic.Name)
		}
	}
	return nil
}

// deadLetterCounter counts the records of one dead-letter topic for many groups. It visits each partition once, and
// then only the cursors of a group.
type deadLetterCounter struct {
	groups  *Checker
	records uint64
	cursors map[topic.GroupID][]*topicstate.LivePartition
}

func (k *Checker) newDeadLetterCounter(t *topicstate.Topic) *deadLetterCounter {
	counter := &deadLetterCounter{groups: k, cursors: k.cursorsIn(t)}
	for _, id := range t.Partitions {
		part := k.parts.Find(id)
		counter.records += uint64(part.Next() - part.Low())
	}

	return counter
}

// unsettled returns how many records a group has not settled, and whether it has any cursor in the topic.
func (d *deadLetterCounter) unsettled(g *Group) (count uint64, hasCursor bool) {
	count = d.records
	for _, part := range d.cursors[g.ID] {
		c, _ := d.groups.peekCursor(g, part)
		count -= uint64(part.Next() - part.Low())
		count += c.Pending(part.Next())
	}

	return count, len(d.cursors[g.ID]) > 0
}

// keepFormerDeadJobs is called when a topic becomes a queue. If it was one before, it keeps the dead jobs of that time.
func (m *Machine) keepFormerDeadJobs(t *topicstate.Topic) {
	if !m.Has(feature.FormerQueues) { // Cluster version 1 must apply the entry as it always did.
		return
	}

	cursors := m.cursorsIn(t)
	for g := range m.Groups("") {
		if len(cursors[g.ID]) == 0 || !g.Spec.Matches(t.Name) {
			continue
		}

		find := func(ref deadLetterRef) *topicstate.LivePartition { return m.findLastingDeadLetter(g, ref) }
		for _, part := range cursors[g.ID] {
			if c, _ := m.peekCursor(g, part); c.deadLetters.len() > 0 {
				m.resolveDeadLetters(m.editCursor(g, part), find)
			}
		}
	}

	m.flushCursors()
}

// findLastingDeadLetter returns the partition of a former queue's dead letter. It returns nil if the letter still
// stands for a job and retention can delete it, because whoever set that retention needed no right on the former queue.
// It also returns nil if the dead-letter topic was removed, or exchanged for another one.
func (m *Machine) findLastingDeadLetter(g *Group, ref deadLetterRef) *topicstate.LivePartition {
	part := m.parts.Find(ref.Partition)
	t, exists := m.Topic(g.Spec.DeadLetterTopic())
	if !exists || part == nil || part.Incarnation() != t.Incarnation {
		return nil
	}

	keepsAll := setting.Shortening(&protocol.TopicSpec{}, &t.Spec) == ""
	letters, _ := m.peekCursor(g, part)
	if keepsAll || letters.Settled(ref.Offset) {
		return part
	}

	return nil
}

// resolveDeadLetters parks the records of a cursor whose dead letters may be gone. While their topic was removed or was
// no queue, deleting those letters needed no right on it, and the queue would now delete the last copy of each job.
// find returns the partition that a reference means, or nil.
func (m *Machine) resolveDeadLetters(c *Cursor, find func(deadLetterRef) *topicstate.LivePartition) {
	gone := ParkedRecord{AtMs: m.TimeMs(), Reason: "its dead letter may be deleted"}
	before := c.deadLetters
	c.deadLetters = nil

	for at, ref := range sparseFrom(before, 0) {
		part := find(ref)
		isStored := part != nil && max(part.Low(), part.Cleaning().RemovedBelow) <= ref.Offset && ref.Offset < part.Next()
		_, isParked := sparseGet(c.parked, at)

		switch {
		case isStored:
			c.deadLetters = sparseWith(c.deadLetters, c.edit, at, deadLetterRef{Partition: part.ID(), Offset: ref.Offset})
		case c.Settled(at) && !isParked:
			c.parked = sparseWith(c.parked, c.edit, at, gone)
		}
	}
}

// trackedDeadLetters counts the dead letters that a group can replay, and whose originals its cursors list.
func (k *Checker) trackedDeadLetters(g *Group) (count uint64) {
	for id := range k.DeadPartitions(g.ID) {
		source := k.parts.Find(id)
		if source == nil {
			continue
		}

		c, _ := k.peekCursor(g, source)
		for _, ref := range sparseFrom(c.deadLetters, 0) {
			part := k.parts.Find(ref.Partition)
			if part == nil || part.Topic() != g.Spec.DeadLetterTopic() || ref.Offset >= part.Next() {
				continue
			}

			if letters, _ := k.peekCursor(g, part); !letters.Settled(ref.Offset) {
				count++
			}
		}
	}

	return count
}

// keepOriginal notes where the dead letter of a queue's record is. The queue then keeps the record, because a replay
// delivers the original.
func (m *Machine) keepOriginal(g *Group, cur *Cursor, at topic.Offset, deadLetter deadLetterRef) {
	// Now and then, drop the references to dead letters that were replayed or purged. The interval is a power of two
	// above a quarter of their number, so the walk costs each call only a few steps on average.
	interval := uint64(1) << bits.Len(uint(cur.deadLetters.len()/4))
	if cur.Dead%interval == 0 {
		var settled []topic.Offset
		for at, ref := range sparseFrom(cur.deadLetters, 0) {
			if !m.canReplay(g, ref) {
				settled = append(settled, at)
			}
		}
		for _, at := range settled {
			cur.deadLetters = sparseWithout(cur.deadLetters, cur.edit, at, at+1)
		}
	}

	cur.deadLetters = sparseWith(cur.deadLetters, cur.edit, at, deadLetter)
}
