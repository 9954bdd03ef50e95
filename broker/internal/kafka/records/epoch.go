package records

import (
	"cmp"
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol"
)

// checkEpoch refuses a client that takes this cluster for an earlier or a later one. It then asks for metadata, and
// where its epoch ends (KIP-320).
func checkEpoch(r *api.Request, clients int32) (code int16) {
	switch own := r.LeaderEpoch(); {
	case clients < int32(state.FirstEpoch) || clients == own:
		return 0
	case clients < own:
		return api.FencedLeaderEpoch
	default:
		return r.Explain(api.UnknownLeaderEpoch, errLaterEpoch)
	}
}

var errLaterEpoch = api.Errorf(api.UnknownLeaderEpoch, "the client knows a higher leader epoch: it has been connected "+
	"to a cluster that was recovered or restored later than this one; send it there, or restart it")

// offsetForLeaderEpoch tells a consumer up to which offset this cluster has the records that it has read. It is
// linearizable: Java asks after every election, and an end that lags would rewind it.
func offsetForLeaderEpoch(_ context.Context, r *api.Request, q *kmsg.OffsetForLeaderEpochRequest,
	a *kmsg.OffsetForLeaderEpochResponse) {
	c := r.Caller()
	behind := c.After(protocol.AfterLinearizable)
	for _, asked := range q.Topics {
		t, refusal := c.ReadableTopic(asked.Topic)
		answers := make([]kmsg.OffsetForLeaderEpochResponseTopicPartition, len(asked.Partitions))
		for i, p := range asked.Partitions {
			answer := &answers[i]
			answer.Partition = p.Partition
			answer.LeaderEpoch = -1
			answer.EndOffset = -1
			var part state.Partition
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
