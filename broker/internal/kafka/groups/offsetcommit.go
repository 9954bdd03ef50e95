package groups

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

func offsetCommit(_ context.Context, r *api.Request, q *kmsg.OffsetCommitRequest, a *kmsg.OffsetCommitResponse) {
	a.Topics = make([]kmsg.OffsetCommitResponseTopic, len(q.Topics))
	for i, t := range q.Topics {
		a.Topics[i].Topic = t.Topic
		a.Topics[i].Partitions = make([]kmsg.OffsetCommitResponseTopicPartition, len(t.Partitions))
	}
	g, err := session.OpenKafkaGroup(r.Caller(), q.Group)
	if err == nil {
		if offsets := checkOffsets(g, q, a); len(offsets) > 0 {
			err = g.Commit(memberRef(q.MemberID, q.InstanceID, q.Generation), offsets)
		}
	}
	outcome := code(err)
	if outcome == api.GroupMaxSizeReached {
		outcome = api.InvalidCommitOffsetSize
	}
	for i, t := range q.Topics {
		for j, p := range t.Partitions {
			answer := &a.Topics[i].Partitions[j]
			if answer.Partition = p.Partition; answer.ErrorCode == 0 {
				answer.ErrorCode = outcome
			}
		}
	}
}

// checkOffsets returns the offsets that can be committed, and writes the errors of the others into the answer.
func checkOffsets(g *session.KafkaGroup, q *kmsg.OffsetCommitRequest,
	a *kmsg.OffsetCommitResponse) (offsets []state.CommittedOffset) {
	ttlMs := uint64(min(max(q.RetentionTimeMillis, 0), state.DelayMsMax))
	for i, t := range q.Topics {
		ids, fail := g.CommitPartitions(t.Topic)
		for j, p := range t.Partitions {
			switch answer := &a.Topics[i].Partitions[j]; {
			case fail != nil:
				answer.ErrorCode = api.Code(fail)
			case p.Partition < 0 || int(p.Partition) >= len(ids):
				answer.ErrorCode = api.UnknownTopicOrPartition
			case len(text(p.Metadata)) > state.KafkaMetadataBytesMax:
				answer.ErrorCode = api.OffsetMetadataTooLarge
			default:
				offsets = append(offsets, state.CommittedOffset{Partition: ids[p.Partition],
					Offset: topic.Offset(p.Offset), Metadata: []byte(text(p.Metadata)), TTLMs: ttlMs})
			}
		}
	}
	return offsets
}
