package kafkasession

import "github.com/waxwing-mq/waxwing/protocol/topic"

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
