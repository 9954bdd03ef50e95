package kafkasession

import (
	"hash/maphash"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// knownPartitionsMax limits what KnownTopics remembers for one connection.
const knownPartitionsMax = 512

// KnownTopics remembers which topic a connection has meant by a name. A consumer that assigns partitions to itself
// keeps its position if the topic is replaced, or goes to the end. It is no member, so no coordinator can make it start
// anew. The zero value is ready to use.
type KnownTopics struct {
	seed      maphash.Seed
	createdMs map[uint64]int64 // by a hash of group, topic and partition; a restored topic keeps this time
}

type groupPartition struct {
	group, topic topic.Name
	index        uint32
}

// Note records that the connection has a position in a partition as it is now.
func (k *KnownTopics) Note(g *Group, id topic.PartitionID) {
	key, t := k.lookup(g, id)
	if _, known := k.createdMs[key]; t != nil && (known || len(k.createdMs) < knownPartitionsMax) {
		k.createdMs[key] = t.CreatedMs
	}
}

// MeansRemovedTopic reports whether a partition is in a queue, and the connection's position is from an earlier topic.
func (k *KnownTopics) MeansRemovedTopic(g *Group, id topic.PartitionID) bool {
	key, t := k.lookup(g, id)
	createdMs, known := k.createdMs[key]

	return known && t != nil && t.Spec.Queue && t.CreatedMs != createdMs
}

// lookup returns the key of a partition, and its topic or nil.
func (k *KnownTopics) lookup(g *Group, id topic.PartitionID) (uint64, *state.Topic) {
	if k.createdMs == nil {
		k.seed = maphash.MakeSeed()
		k.createdMs = map[uint64]int64{}
	}

	view := g.caller.Node.Replica.View()
	p, exists := view.Partition(id)
	if !exists {
		return 0, nil
	}

	return maphash.Comparable(k.seed, groupPartition{g.name, p.Topic, p.Index}), view.TopicByIncarnation(p.Incarnation)
}
