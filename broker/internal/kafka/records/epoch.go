package records

import (
	"cmp"
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkasession"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
)

// checkEpoch refuses a client whose leader epoch belongs to another cluster, as after a recovery or restore. The client
// then refreshes its metadata, and asks where its epoch ended (KIP-320). A client without an epoch passes. So does one
// that has only missed an election, because every node serves every partition.
func checkEpoch(r *api.Request, clientEpoch int32) (code int16) {
	switch {
	case clientEpoch < int32(timeline.FirstEpoch):
		return 0
	case clientEpoch < r.RecordEpoch():
		return api.FencedLeaderEpoch
	case clientEpoch > r.LeaderEpoch():
		return r.Explain(api.UnknownLeaderEpoch, errLaterEpoch)
	}
	return 0
}

var errLaterEpoch = api.Errorf(api.UnknownLeaderEpoch, "the client knows a higher leader epoch: unless this node is "+
	"behind, it has been connected to a cluster that was recovered or restored later; send it there, or restart it")

// catchUpWithEpoch lets this node apply a leader change that the consumer has already heard of from another node.
func catchUpWithEpoch(r *api.Request, q *kmsg.FetchRequest) {
	own := r.LeaderEpoch()
	for _, t := range q.Topics {
		for _, p := range t.Partitions {
			if p.CurrentLeaderEpoch > own {
				_ = r.Caller().After(protocol.AfterLinearizable) // If it fails, checkEpoch refuses the partition.
				return
			}
		}
	}
}

// offsetForLeaderEpoch tells a consumer up to which offset this cluster has the records that the consumer has read. It
// is linearizable: the Java client asks after every election, and would rewind if a lagging node named an earlier end.
func offsetForLeaderEpoch(_ context.Context, r *api.Request, q *kmsg.OffsetForLeaderEpochRequest,
	a *kmsg.OffsetForLeaderEpochResponse) {
	c := r.Caller()
	behind := c.After(protocol.AfterLinearizable)
	for _, asked := range q.Topics {
		t, refusal := kafkasession.OpenTopic(c, asked.Topic)
		answers := make([]kmsg.OffsetForLeaderEpochResponseTopicPartition, len(asked.Partitions))
		for i, p := range asked.Partitions {
			answer := &answers[i]
			answer.Partition = p.Partition
			answer.LeaderEpoch = -1
			answer.EndOffset = -1
			var part topicstate.Partition
			fail := cmp.Or(behind, refusal)
			if fail == nil {
				part, fail = t.Partition(uint32(p.Partition))
			}

			answer.ErrorCode = cmp.Or(r.Explain(readCode(fail), fail), checkEpoch(r, p.CurrentLeaderEpoch))
			if answer.ErrorCode == 0 {
				epoch, end := c.EndOfEpoch(part.ID, p.LeaderEpoch)
				answer.LeaderEpoch = int32(epoch)
				answer.EndOffset = int64(end)
			}
		}

		a.Topics = append(a.Topics, kmsg.OffsetForLeaderEpochResponseTopic{Topic: asked.Topic, Partitions: answers})
	}
}
