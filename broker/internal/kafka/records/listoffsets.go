package records

import (
	"cmp"
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/internal/tier"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Times with a special meaning.
const (
	timeLatest   = -1
	timeEarliest = -2
	timeMax      = -3 // the record with the highest time
)

// listOffsets finds offsets, also by the timestamps of records. It is linearizable.
func listOffsets(ctx context.Context, r *api.Request, q *kmsg.ListOffsetsRequest, a *kmsg.ListOffsetsResponse) {
	c := r.Caller()
	behind := c.After(protocol.AfterLinearizable)
	patience, cancel := context.WithTimeout(ctx, tier.Patience) // clients ask again for the partitions that are left
	defer cancel()
	searched := map[topic.PartitionID]bool{}
	for _, asked := range q.Topics {
		t, fail := c.ReadableTopic(asked.Topic)
		answers := make([]kmsg.ListOffsetsResponseTopicPartition, len(asked.Partitions))
		for i, p := range asked.Partitions {
			answer := &answers[i]
			answer.Default()
			answer.Partition, answer.ErrorCode = p.Partition, r.Explain(readCode(cmp.Or(behind, fail)), fail)
			answer.ErrorCode = cmp.Or(answer.ErrorCode, checkEpoch(r, p.CurrentLeaderEpoch))
			if answer.ErrorCode == 0 && ctx.Err() == nil {
				answer.ErrorCode = findOffset(patience, r, t, p.Timestamp, q.IsolationLevel == readUncommitted, searched, answer)
			}
			if answer.ErrorCode == 0 && answer.Offset >= 0 {
				answer.LeaderEpoch = r.LeaderEpoch()
			}
			if answer.ErrorCode == api.OffsetNotAvailable && q.Version < 5 { // these clients do not know it
				answer.ErrorCode = api.LeaderNotAvailable
			}
		}
		a.Topics = append(a.Topics, kmsg.ListOffsetsResponseTopic{Topic: asked.Topic, Partitions: answers})
	}
}

// findOffset fills in the answer for one partition. A search reads from disk, so each partition gets only one.
func findOffset(ctx context.Context, r *api.Request, t session.ReadableTopic, ms int64, uncommitted bool,
	searched map[topic.PartitionID]bool, a *kmsg.ListOffsetsResponseTopicPartition) (code int16) {
	p, fail := t.Partition(uint32(a.Partition))
	switch {
	case fail != nil:
	case ms == timeLatest && uncommitted:
		a.Offset = int64(p.Next)
	case ms == timeLatest:
		a.Offset = int64(min(p.Next, t.Stable(p.Index)))
	case ms == timeEarliest:
		a.Offset = int64(p.Low)
	case ms < timeMax || searched[p.ID]:
		return api.InvalidRequest
	default:
		if len(searched) == 0 {
			if fail = t.AwaitSearch(); fail != nil {
				break
			}
		}
		searched[p.ID] = true
		if ms == timeMax {
			ms = session.LargestTimestamp
		}
		a.Offset, a.Timestamp, fail = t.Search(ctx, p.Index, ms, uncommitted)
	}
	return r.Explain(readCode(fail), fail)
}
