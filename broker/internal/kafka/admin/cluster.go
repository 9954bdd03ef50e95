package admin

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/protocol"
)

// nodeCount is the number of replicas of every partition.
func nodeCount(c *session.Access) int { return c.NodeCount() }

func describeCluster(_ context.Context, r *api.Request, q *kmsg.DescribeClusterRequest,
	a *kmsg.DescribeClusterResponse) {
	const brokerEndpoints = 1
	if q.EndpointType != brokerEndpoints {
		a.ErrorCode = api.UnsupportedEndpointType
		a.ErrorMessage = new("there are no controllers; ask for brokers")
		return
	}

	r.Caller().After(protocol.AfterLinearizable) // If this fails, the node answers from the state that it has.
	if q.IncludeClusterAuthorizedOperations {
		a.ClusterAuthorizedOperations = api.ClusterOperations
	}

	brokers := r.Brokers()
	a.ClusterID, a.ControllerID = r.Caller().ClusterID(), r.LeaderOf(brokers).ID
	for _, b := range brokers {
		a.Brokers = append(a.Brokers,
			kmsg.DescribeClusterResponseBroker{NodeID: b.ID, Host: b.Host, Port: b.Port, Rack: b.Rack})
	}
}

// describeQuorum names the voters and their leader. Without this request, consoles conclude that the cluster uses
// ZooKeeper. The progress of each node needs the right to observe, so it is reported as unknown.
func describeQuorum(_ context.Context, r *api.Request, q *kmsg.DescribeQuorumRequest, a *kmsg.DescribeQuorumResponse) {
	const metadataLog = "__cluster_metadata"
	if len(q.Topics) != 1 || q.Topics[0].Topic != metadataLog || len(q.Topics[0].Partitions) != 1 ||
		q.Topics[0].Partitions[0].Partition != 0 {
		a.ErrorCode = api.UnknownTopicOrPartition
		return
	}

	p := kmsg.DescribeQuorumResponseTopicPartition{LeaderID: r.Leader().ID, LeaderEpoch: r.LeaderEpoch(),
		HighWatermark: -1}
	for b := range r.Caller().KafkaBrokers {
		p.CurrentVoters = append(p.CurrentVoters, kmsg.DescribeQuorumResponseTopicPartitionReplicaState{
			ReplicaID: b.Number, LogEndOffset: -1, LastFetchTimestamp: -1, LastCaughtUpTimestamp: -1})
	}

	a.Topics = []kmsg.DescribeQuorumResponseTopic{
		{Topic: metadataLog, Partitions: []kmsg.DescribeQuorumResponseTopicPartition{p}}}
}
