package assignor

import "github.com/waxwing-mq/waxwing/protocol/topic"

// assignRange cuts each topic into one range for each subscriber. It ignores what the members own.
func assignRange(members []Member, topics []*subscribedTopic) [][]topic.PartitionID {
	target := make([][]topic.PartitionID, len(members))

	for _, t := range topics {
		rest := t.Partitions
		for i, member := range t.subscribers {
			count := len(t.Partitions) / len(t.subscribers)
			if i < len(t.Partitions)%len(t.subscribers) {
				count++
			}

			target[member] = append(target[member], rest[:count]...)
			rest = rest[count:]
		}
	}

	return target
}
