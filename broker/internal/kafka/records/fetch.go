package records

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkasession"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/recordbatch"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// readUncommitted is the isolation level that includes the records of open and aborted transactions. At any other level
// the broker leaves them out, so clients need no list of aborted transactions.
const readUncommitted = 0

// sendBackPause delays an empty answer that sends a consumer back to the leader. Clients move without a pause of their
// own, and the leader may send them here again.
const sendBackPause = 100 * time.Millisecond

// fetch reads records. It opens no fetch session, so every request lists all its partitions.
func fetch(ctx context.Context, r *api.Request, q *kmsg.FetchRequest, a *kmsg.FetchResponse) {
	if q.SessionID != 0 && q.SessionEpoch > 0 {
		a.ErrorCode = api.FetchSessionIDNotFound
		return
	}

	catchUpWithEpoch(r, q)
	w := &recordbatch.Writer{Publisher: r.Options.PublisherHeader, Version: q.Version, LeaderEpoch: r.RecordEpoch()}
	f := kafkasession.Fetch{MinBytes: int(q.MinBytes), MaxBytes: int(max(q.MaxBytes, 0)), Encoder: w,
		Wait: time.Duration(q.MaxWaitMillis) * time.Millisecond, Uncommitted: q.IsolationLevel == readUncommitted}

	router := newRouter(r, q)
	if router != nil {
		router.catchUpOnce()
		f.Router = router
	}

	var refusals []int16 // One code for each partition. They are kept, because the epoch may change during the wait.
	for _, t := range q.Topics {
		for _, p := range t.Partitions {
			code := checkEpoch(r, p.CurrentLeaderEpoch)
			refusals = append(refusals, code)
			if code != 0 {
				f.Wait = 0 // The client should see the error at once.
				continue
			}
			f.Parts = append(f.Parts, kafkasession.FetchPart{Topic: t.Topic, Partition: uint32(p.Partition),
				Offset: topic.Offset(p.FetchOffset), MaxBytes: int(max(p.PartitionMaxBytes, 0))})
		}
	}

	// While a fetch waits, only its partitions are accounted for. A request with much other data must not wait.
	if r.Padded(len(f.Parts)) {
		f.Wait = 0
	}

	// The client chooses how long the fetch waits, so the request must not keep its reservation meanwhile. Run waits and
	// reads. Hold calls the function that Run returns once the records are copied or sent, and Defer calls its function
	// once the answer is written.
	r.Release()
	r.Hold(f.Run(r.Caller()))
	r.Defer(r.Session.CountUnsent(len(refusals) * api.EntryBytes))
	a.ThrottleMillis = throttleMillis(r.Caller(), protocol.QuotaRead)

	// The answer follows the order of the request. f.Parts has only the partitions that were not refused.
	parts := f.Parts
	sentBack := false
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
			if router != nil && router.addRoute(&answers[i], &parts[0]) {
				sentBack = true
			}
			parts = parts[1:]
		}

		a.Topics = append(a.Topics, kmsg.FetchResponseTopic{Topic: t.Topic, Partitions: answers})
	}

	if sentBack && w.Len() == 0 {
		tick.Pause(ctx, sendBackPause)
	}
}

func fetched(p *kafkasession.FetchPart, output []byte) kmsg.FetchResponseTopicPartition {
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

// readCode is api.Code for consumers, which retry after different codes than producers do.
func readCode(fail *apierror.Error) int16 {
	switch {
	case api.Temporary(fail):
		return api.OffsetNotAvailable
	case fail != nil && fail.Code() == protocol.CodeInvalid:
		return api.InvalidTopic
	}
	return api.Code(fail)
}
