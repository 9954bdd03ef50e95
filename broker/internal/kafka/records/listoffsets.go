package records

import (
	"cmp"
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Times with a special meaning.
const (
	timeLatest   = -1
	timeEarliest = -2
	timeMax      = -3 // the record with the highest time
)

// listOffsets finds offsets by append time. It is linearizable.
func listOffsets(ctx context.Context, r *api.Request, q *kmsg.ListOffsetsRequest, a *kmsg.ListOffsetsResponse) {
	c := r.Caller()
	behind := c.After(protocol.AfterLinearizable)
	searched := map[topic.PartitionID]bool{}
	for _, asked := range q.Topics {
		t, fail := c.ReadableTopic(asked.Topic)
		answers := make([]kmsg.ListOffsetsResponseTopicPartition, len(asked.Partitions))
		for i, p := range asked.Partitions {
			answer := &answers[i]
			answer.Default()
			answer.Partition, answer.ErrorCode = p.Partition, readCode(cmp.Or(behind, fail))
			if answer.ErrorCode == 0 && ctx.Err() == nil {
				answer.ErrorCode = findOffset(t, p.Timestamp, searched, answer)
			}
			if answer.ErrorCode == api.OffsetNotAvailable && q.Version < 5 { // these clients do not know it
				answer.ErrorCode = api.LeaderNotAvailable
			}
		}
		a.Topics = append(a.Topics, kmsg.ListOffsetsResponseTopic{Topic: asked.Topic, Partitions: answers})
	}
}

// findOffset fills in the answer for one partition. A search reads from disk, so each partition gets only one.
func findOffset(t session.ReadableTopic, ms int64, searched map[topic.PartitionID]bool,
	a *kmsg.ListOffsetsResponseTopicPartition) (code int16) {
	p, fail := t.Partition(uint32(a.Partition))
	switch {
	case fail != nil:
	case ms == timeLatest:
		a.Offset = int64(p.Next)
	case ms == timeEarliest:
		a.Offset = int64(p.Low)
	case ms < timeMax || searched[p.ID]:
		return api.InvalidRequest
	default:
		searched[p.ID] = true
		start, value := protocol.StartTime, ms
		if ms == timeMax {
			start, value = protocol.StartTail, 1
		}
		a.Offset, a.Timestamp, fail = t.First(p.Index, start, value)
	}
	return readCode(fail)
}
