package groupstate

import (
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Backlog returns the offsets of a partition that count toward the queue's limits, in order: those that a consuming
// group has yet to finish, or all if no group can empty the queue. Dead records are not among them.
func (q *Queue) Backlog(id topic.PartitionID) []topic.OffsetRange {
	p, _ := q.view.Partition(id)
	from := p.Next
	if !q.isConsumed() {
		from = p.Low
	}
	for _, g := range q.kafka {
		if q.emptiedByKafka(g) {
			from = min(from, committedIn(g, &p))
		}
	}

	list := appendGaps(nil, topic.OffsetRange{From: from, End: math.MaxInt64}, q.view.FinishedForKafka(id))
	for _, c := range q.consumingCursors(id) {
		unsettled := c.AckFloor
		for from, end := range c.SettledAbove() {
			list = append(list, topic.OffsetRange{From: unsettled, End: from})
			unsettled = end
		}
		list = append(list, topic.OffsetRange{From: unsettled, End: math.MaxInt64})

		for at := range c.PendingReplays() {
			list = append(list, topic.OffsetRange{From: at, End: at + 1})
		}
	}

	list = merged(list)
	list[len(list)-1].End = p.Next
	return slices.DeleteFunc(list, topic.OffsetRange.IsEmpty)
}

// committedIn returns the first stored offset that a Kafka group has not committed.
func committedIn(g *KafkaGroup, p *topicstate.Partition) topic.Offset {
	if o, ok := g.Offset(p.ID); ok {
		return min(max(o.Offset, p.Low), p.Next)
	}
	return p.Low
}

// consumingCursors returns the cursors of the native groups that consume the queue, by group name. It leaves out the
// groups that only put dead letters there.
func (q *Queue) consumingCursors(id topic.PartitionID) map[topic.Name]*Cursor {
	cursors := map[topic.Name]*Cursor{}
	for _, g := range q.groups {
		if c, ok := q.view.Cursor(g.ID, id); ok && g.Spec.Matches(q.Name) {
			cursors[g.Name] = c
		}
	}
	return cursors
}

// Redelivered returns a function that reports whether Cursor.Redelivered is true of a record in any group.
func (q *Queue) Redelivered(id topic.PartitionID) func(topic.Offset) bool {
	cursors := q.consumingCursors(id)
	return func(at topic.Offset) bool {
		for _, c := range cursors {
			if c.Redelivered(at) {
				return true
			}
		}
		return false
	}
}

// Slowest returns the consuming group with the largest backlog in a partition, or "" if no group can empty the queue.
func (q *Queue) Slowest(id topic.PartitionID) (slowest topic.Name) {
	if !q.isConsumed() {
		return ""
	}

	var most uint64
	compare := func(group topic.Name, pending uint64) {
		if slowest == "" || pending > most || pending == most && group < slowest {
			slowest, most = group, pending
		}
	}

	p, _ := q.view.Partition(id)
	for name, c := range q.consumingCursors(id) {
		compare(name, c.Pending(p.Next))
	}
	for _, g := range q.kafka {
		if q.emptiedByKafka(g) {
			compare(g.Name, uint64(p.Next-committedIn(g, &p)))
		}
	}

	return slowest
}

// HasConsumingGroup reports whether selects is true of a native group that consumes the queue.
func (q *Queue) HasConsumingGroup(selects func(group topic.Name) bool) bool {
	return slices.ContainsFunc(q.groups, func(g *Group) bool { return g.Spec.Matches(q.Name) && selects(g.Name) })
}

// HasLeaseHolder reports whether an identity has a detached lease on a record of the queue, as an HTTPS worker does.
func (q *Queue) HasLeaseHolder(principal string) bool {
	wanted := HolderOf(principal)
	for _, id := range q.Partitions {
		for _, c := range q.consumingCursors(id) {
			for _, holder := range c.DetachedLeases() {
				if holder == wanted {
					return true
				}
			}
		}
	}
	return false
}

// HasKafkaWorker reports whether an identity is now a member of a Kafka group in which its commits empty the queue.
func (q *Queue) HasKafkaWorker(principal string) bool {
	isMember := func(m KafkaMember) bool { return m.Principal == principal }
	return slices.ContainsFunc(q.kafka, func(g *KafkaGroup) bool {
		return slices.ContainsFunc(g.Members, isMember) && q.view.Attachment(q.Name, g.Name).HasConsumer(principal)
	})
}
