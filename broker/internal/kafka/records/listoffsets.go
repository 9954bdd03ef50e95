package records

import (
	"cmp"
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/request"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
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
	finder := offsetFinder{node: c.Node, searched: map[topic.PartitionID]bool{}}
	for _, asked := range q.Topics {
		t, fail := session.ReadableTopic(c, asked.Topic)
		answers := make([]kmsg.ListOffsetsResponseTopicPartition, len(asked.Partitions))
		for i, p := range asked.Partitions {
			answer := &answers[i]
			answer.Default()
			answer.Partition, answer.ErrorCode = p.Partition, readCode(cmp.Or(behind, fail))
			if answer.ErrorCode == 0 && ctx.Err() == nil {
				answer.ErrorCode = finder.find(t, p.Timestamp, answer)
			}
			if answer.ErrorCode == api.OffsetNotAvailable && q.Version < 5 { // these clients do not know it
				answer.ErrorCode = api.LeaderNotAvailable
			}
		}
		a.Topics = append(a.Topics, kmsg.ListOffsetsResponseTopic{Topic: asked.Topic, Partitions: answers})
	}
}

// offsetFinder serves one request. A search reads from disk, so each partition gets only one.
type offsetFinder struct {
	node     *session.Node
	searched map[topic.PartitionID]bool
	buf      []byte
}

func (f *offsetFinder) find(t *state.Topic, ms int64, a *kmsg.ListOffsetsResponseTopicPartition) (code int16) {
	p, fail := f.node.Readable(t, uint32(a.Partition))
	switch {
	case fail != nil:
	case ms == timeLatest:
		a.Offset = int64(p.Next)
	case ms == timeEarliest:
		a.Offset = int64(p.Low)
	case ms < timeMax || f.searched[p.ID]:
		return api.InvalidRequest
	default:
		f.searched[p.ID] = true
		fail = f.search(p, ms, a)
	}
	return readCode(fail)
}

// search fills in the offset and the append time of the first record from a time on, if there is one.
func (f *offsetFinder) search(p state.Partition, ms int64, a *kmsg.ListOffsetsResponseTopicPartition) *request.Error {
	start, value := protocol.StartTime, ms
	if ms == timeMax {
		start, value = protocol.StartTail, 1
	}
	at, fail := f.node.StartOf(start, value, p.ID, p)
	if fail != nil {
		return fail
	}
	stored, _, _, err := f.node.Store.Read(p.ID, at, 0, f.buf[:0])
	if f.buf = stored; err != nil { // it was trimmed meanwhile, or is being repaired
		return &request.Error{Code: protocol.CodeNotCaughtUp}
	}
	if len(stored) == 0 {
		return nil
	}
	var b batch.Batch
	if _, err := batch.Parse(stored, &b); err != nil {
		return request.From(f.node.Logger, err)
	}
	a.Offset, a.Timestamp = int64(at), b.TimeMs
	return nil
}
