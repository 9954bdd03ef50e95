package records

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/recordbatch"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// readUncommitted is the isolation level with the records of open and aborted transactions. With any other, they are
// left out here, so clients need no list of aborted transactions.
const readUncommitted = 0

// fetch reads records. It opens no fetch session, so every request lists all its partitions.
func fetch(_ context.Context, r *api.Request, q *kmsg.FetchRequest, a *kmsg.FetchResponse) {
	if q.SessionID != 0 && q.SessionEpoch > 0 {
		a.ErrorCode = api.FetchSessionIDNotFound
		return
	}

	w := &recordbatch.Writer{Publisher: r.Options.PublisherHeader, Version: q.Version, LeaderEpoch: r.LeaderEpoch()}
	f := session.Fetch{MinBytes: int(q.MinBytes), MaxBytes: int(max(q.MaxBytes, 0)), Encoder: w,
		Wait: time.Duration(q.MaxWaitMillis) * time.Millisecond, Uncommitted: q.IsolationLevel == readUncommitted}
	var refusals []int16 // of each partition; the epoch may change while the fetch waits
	for _, t := range q.Topics {
		for _, p := range t.Partitions {
			code := checkEpoch(r, p.CurrentLeaderEpoch)
			refusals = append(refusals, code)
			if code != 0 {
				f.Wait = 0
				continue
			}
			f.Parts = append(f.Parts, session.FetchPart{Topic: t.Topic, Partition: uint32(p.Partition),
				Offset: topic.Offset(p.FetchOffset), MaxBytes: int(max(p.PartitionMaxBytes, 0))})
		}
	}

	if r.Padded(len(f.Parts)) { // nothing would count the rest
		f.Wait = 0
	}

	r.Release() // the client chooses how long it waits; meanwhile its parts count as positions
	r.Hold(f.Run(r.Caller()))
	r.Defer(r.Session.CountUnsent(len(refusals) * api.EntryBytes))
	a.ThrottleMillis = throttleMillis(r.Caller(), protocol.QuotaRead)
	parts := f.Parts

	for _, t := range q.Topics {
		answers := make([]kmsg.FetchResponseTopicPartition, len(t.Partitions))
		for i, p := range t.Partitions {
			code := refusals[0]
			refusals = refusals[1:]
			if code != 0 {
				answers[i] = notFetched(p.Partition, code)
				continue
			}
			answers[i] = fetched(&parts[0], w.Bytes())
			r.Explain(answers[i].ErrorCode, parts[0].Fail)
			parts = parts[1:]
		}

		a.Topics = append(a.Topics, kmsg.FetchResponseTopic{Topic: t.Topic, Partitions: answers})
	}
}

func fetched(p *session.FetchPart, output []byte) kmsg.FetchResponseTopicPartition {
	a := notFetched(int32(p.Partition), readCode(p.Fail))
	if p.Fail != nil {
		return a
	}
	a.LogStartOffset = int64(p.Low)
	a.HighWatermark = int64(p.End)
	a.LastStableOffset = int64(p.Stable)
	if p.To > p.From {
		a.RecordBatches = output[p.From:p.To]
	}
	return a
}

func notFetched(partition int32, code int16) kmsg.FetchResponseTopicPartition {
	a := kmsg.NewFetchResponseTopicPartition()
	a.Partition = partition
	a.ErrorCode = code
	a.HighWatermark = -1
	a.RecordBatches = []byte{} // some clients cannot read null
	return a
}

// readCode is api.Code for readers. They retry other errors than producers do.
func readCode(fail *apierror.Error) int16 {
	switch {
	case api.Temporary(fail):
		return api.OffsetNotAvailable
	case fail != nil && fail.Code() == protocol.CodeInvalid:
		return api.InvalidTopic
	}
	return api.Code(fail)
}
