package admin

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/cluster/state"
)

// Partitions says which leader and replicas Metadata names for partitions, with the nodes as they were when it was
// made.
type Partitions struct {
	brokers []api.Broker
	all     kmsg.MetadataResponseTopicPartition // Every node is a replica, and those that are not lost are in sync.
}

// NewPartitions looks at the nodes as they are now.
func NewPartitions(r *api.Request) *Partitions {
	brokers := r.Brokers()
	all := kmsg.MetadataResponseTopicPartition{Leader: r.LeaderOf(brokers).ID, LeaderEpoch: r.LeaderEpoch()}
	for _, b := range brokers {
		all.ISR = append(all.ISR, b.ID)
	}

	all.Replicas = replicasOf(r.Caller(), all.Leader)
	inSync := func(id int32) bool { return slices.Contains(all.ISR, id) }
	all.OfflineReplicas = slices.DeleteFunc(slices.Clone(all.Replicas), inSync)
	return &Partitions{brokers: brokers, all: all}
}

// Describe returns one partition. The caller must not change its lists.
func (p *Partitions) Describe(t *state.Topic, index int) kmsg.MetadataResponseTopicPartition {
	asked, _ := placementAt(t.Spec, index)
	described := narrow(p.all, asked.replicas(index, p.all.Replicas))
	described.Partition = int32(index)

	// The raft leader must see who reads a queue; see kafkasession.KnownTopics.
	if t.Spec.Queue {
		described.Leader = p.all.Leader
	}
	return described
}

// describeAll returns the partitions of a topic. A placement repeats, so later ones share the lists of the first ones.
func (p *Partitions) describeAll(t *state.Topic) []kmsg.MetadataResponseTopicPartition {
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
func narrow(all kmsg.MetadataResponseTopicPartition, replicas []int32) kmsg.MetadataResponseTopicPartition {
	if slices.Equal(replicas, all.Replicas) {
		return all
	}

	p := kmsg.MetadataResponseTopicPartition{Leader: all.Leader, LeaderEpoch: all.LeaderEpoch, Replicas: replicas}
	for _, id := range replicas {
		if slices.Contains(all.ISR, id) {
			p.ISR = append(p.ISR, id)
		} else {
			p.OfflineReplicas = append(p.OfflineReplicas, id)
		}
	}

	if len(p.ISR) > 0 {
		p.Leader = p.ISR[0]
	}
	return p
}
