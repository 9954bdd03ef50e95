package kafkasession

import (
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// TopicPartitions are some partitions of one topic, as Kafka's messages list them.
type TopicPartitions struct {
	Name        topic.Name
	Incarnation topic.Incarnation
	Indexes     []int32
}

// ByTopic groups partitions from the coordinator by their topics, and leaves out those of removed topics. As with
// Describe, the front end must filter the topics of other members.
func (g *Group) ByTopic(ids []topic.PartitionID) (list []TopicPartitions) {
	view := g.caller.Node.Replica.View()
	position := map[topic.Incarnation]int{}

	for _, id := range ids {
		p, ok := view.Partition(id)
		if !ok {
			continue
		}

		i, listed := position[p.Incarnation]
		if !listed {
			i = len(list)
			position[p.Incarnation] = i
			list = append(list, TopicPartitions{Name: p.Topic, Incarnation: p.Incarnation})
		}
		list[i].Indexes = append(list[i].Indexes, int32(p.Index))
	}

	return list
}

// ReportedPartitions looks up the partitions that a member says it has in a topic, and leaves out those that do not
// exist. It checks no right, because a member that has lost its right has not given the partitions up yet.
func (g *Group) ReportedPartitions(incarnation topic.Incarnation, indexes []int32) (ids []topic.PartitionID) {
	t := g.caller.Node.Replica.View().TopicByIncarnation(incarnation)
	if t == nil {
		return nil
	}

	for _, index := range indexes {
		if index >= 0 && int(index) < len(t.Partitions) {
			ids = append(ids, t.Partitions[index])
		}
	}

	return ids
}

// MeansRemovedTopic returns the check whether a member's offset for a partition may be its position in a removed topic.
// Clients commit by name when they give a topic up, and the group would skip that many records of a new topic with the
// name. So while a member of the consumer protocol has a removed topic, it can commit only for its own partitions.
func (g *Group) MeansRemovedTopic(memberID string) func(topic.PartitionID) bool {
	member := g.storedConsumer(memberID)
	if member == nil {
		member = &groupstate.KafkaMember{}
	}

	view := g.caller.Node.Replica.View()
	hasRemoved := slices.ContainsFunc(member.Owned, func(p groupstate.OwnedPartition) bool {
		_, exists := view.Partition(p.ID)
		return !exists
	})

	return func(id topic.PartitionID) bool {
		_, owned := member.Owns(id)
		return hasRemoved && !owned
	}
}
