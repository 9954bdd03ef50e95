package admin

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
)

// Partitions says which leader and replicas Metadata names for partitions, with the nodes as they were when it was
// made.
type Partitions struct {
	brokers []api.Broker
	all     kmsg.MetadataResponseTopicPartition // Every node is a replica, and those that are not lost are in sync.
	offline []int32                             // brokers that this node reaches, but that cannot lead in this epoch
}

// NewPartitions looks at the nodes as they are now.
func NewPartitions(r *api.Request) *Partitions {
	// The epoch is read first. An old leader with a new epoch would make clients ignore the new leader.
	epoch, recorded := r.Caller().KafkaLeaders()
	brokers := r.Brokers()
	all := kmsg.MetadataResponseTopicPartition{Leader: r.LeaderOf(brokers).ID, LeaderEpoch: int32(epoch)}

	var offline []int32
	for _, b := range brokers {
		all.ISR = append(all.ISR, b.ID)
		if b.ID != all.Leader && slices.Contains(recorded.Offline, b.Node) {
			offline = append(offline, b.ID)
		}
	}

	all.Replicas = replicasOf(r.Caller(), all.Leader)
	inSync := func(id int32) bool { return slices.Contains(all.ISR, id) }
	all.OfflineReplicas = slices.DeleteFunc(slices.Clone(all.Replicas), inSync)
	return &Partitions{brokers: brokers, all: all, offline: offline}
}

// Describe returns one partition. The caller must not change its lists.
func (p *Partitions) Describe(t *topicstate.Topic, index int) kmsg.MetadataResponseTopicPartition {
	asked, _ := placementAt(t.Spec, index)
	described := p.narrow(asked.replicas(index, p.all.Replicas))
	described.Partition = int32(index)

	// The raft leader must see who reads a queue; see kafkasession.KnownTopics.
	if t.Spec.Queue {
		described.Leader = p.all.Leader
	}
	return described
}

// describeAll returns the partitions of a topic. A placement repeats, so later ones share the lists of the first ones.
func (p *Partitions) describeAll(t *topicstate.Topic) []kmsg.MetadataResponseTopicPartition {
	_, period := placementAt(t.Spec, 0)

	list := make([]kmsg.MetadataResponseTopicPartition, len(t.Partitions))
	for i := range list {
		if i < period {
			list[i] = p.Describe(t, i)
		} else {
			list[i] = list[i-period]
			list[i].Partition = int32(i)
		}
	}
	return list
}

// narrow describes a partition whose placement names only some of the nodes. The first replica in sync is named as its
// leader, as tools expect. That works because any node can serve any partition.
func (p *Partitions) narrow(replicas []int32) kmsg.MetadataResponseTopicPartition {
	if slices.Equal(replicas, p.all.Replicas) {
		return p.all
	}

	described := kmsg.MetadataResponseTopicPartition{Leader: p.all.Leader, LeaderEpoch: p.all.LeaderEpoch,
		Replicas: replicas}
	for _, id := range replicas {
		if slices.Contains(p.all.ISR, id) {
			described.ISR = append(described.ISR, id)
		} else {
			described.OfflineReplicas = append(described.OfflineReplicas, id)
		}
	}

	for _, id := range described.ISR {
		if !slices.Contains(p.offline, id) {
			described.Leader = id
			break
		}
	}
	return described
}
