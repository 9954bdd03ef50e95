package records

import (
	"cmp"
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkasession"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/cluster/tier"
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
	behind := c.After(protocol.AfterLinearizable) // It is an error if this node cannot catch up with the leader.

	// This limits the wait for the bucket. Clients ask again for the partitions that were not answered in time.
	searchCtx, cancel := context.WithTimeout(ctx, tier.ReadTimeout)
	defer cancel()

	finder := offsetFinder{uncommitted: q.IsolationLevel == readUncommitted, searched: map[topic.PartitionID]bool{}}
	for _, asked := range q.Topics {
		t, fail := kafkasession.OpenTopic(c, asked.Topic)
		answers := make([]offsetAnswer, len(asked.Partitions))

		for i, p := range asked.Partitions {
			answer := &answers[i]
			answer.Default()
			answer.Partition = p.Partition
			answer.ErrorCode = r.Explain(readCode(cmp.Or(behind, fail)), fail)
			answer.ErrorCode = cmp.Or(answer.ErrorCode, checkEpoch(r, p.CurrentLeaderEpoch))
			if answer.ErrorCode == 0 && ctx.Err() == nil {
				answer.ErrorCode = finder.find(searchCtx, r, t, p.Timestamp, answer)
			}
		}

		a.Topics = append(a.Topics, kmsg.ListOffsetsResponseTopic{Topic: asked.Topic, Partitions: answers})
	}
	finder.wait(r)

	// This needs a second pass, because searches in the bucket have filled in their answers only now.
	for _, t := range a.Topics {
		for i := range t.Partitions {
			answer := &t.Partitions[i]
			if answer.ErrorCode == 0 && answer.Offset >= 0 {
				answer.LeaderEpoch = r.RecordEpoch()
			}
			if answer.ErrorCode == api.OffsetNotAvailable && q.Version < 5 { // Older clients do not know that code.
				answer.ErrorCode = api.LeaderNotAvailable
			}
		}
	}
}

type offsetAnswer = kmsg.ListOffsetsResponseTopicPartition

// offsetFinder finds the offsets of one request.
type offsetFinder struct {
	uncommitted bool
	searched    map[topic.PartitionID]bool // a search reads records, so each partition gets only one

	inBucket session.Searches
	outcomes []*searchOutcome // of those
}

type searchOutcome struct {
	answer *offsetAnswer
	fail   *apierror.Error
}

// find fills in the answer for one partition. If that needs the bucket, it is complete only after wait.
func (f *offsetFinder) find(ctx context.Context, r *api.Request, t kafkasession.ReadableTopic, ms int64,
	a *offsetAnswer) (code int16) {
	p, fail := t.Partition(uint32(a.Partition))
	switch {
	case fail != nil:
	case ms == timeLatest && f.uncommitted:
		a.Offset = int64(p.Next)
	case ms == timeLatest:
		a.Offset = int64(min(p.Next, t.Stable(p.Index)))
	case ms == timeEarliest:
		a.Offset = int64(p.Low)
	case ms < timeMax || f.searched[p.ID]:
		return api.InvalidRequest
	case ms == timeMax:
		fail = f.search(ctx, t, p, kafkasession.LargestTimestamp, a)
	default:
		fail = f.search(ctx, t, p, ms, a)
	}

	return r.Explain(readCode(fail), fail)
}

func (f *offsetFinder) search(ctx context.Context, t kafkasession.ReadableTopic, p topicstate.Partition, ms int64,
	a *offsetAnswer) *apierror.Error {
	if len(f.searched) == 0 {
		if fail := t.AwaitSearch(); fail != nil {
			return fail
		}
	}
	f.searched[p.ID] = true

	outcome := &searchOutcome{answer: a}
	search := func() { a.Offset, a.Timestamp, outcome.fail = t.Search(ctx, p.Index, ms, f.uncommitted) }
	if p.Tier == nil {
		search()
		return outcome.fail
	}

	// Searches that may need downloads run concurrently.
	f.outcomes = append(f.outcomes, outcome)
	f.inBucket.Go(search)
	return nil
}

// wait completes the answers that need the bucket.
func (f *offsetFinder) wait(r *api.Request) {
	f.inBucket.Wait()

	for _, o := range f.outcomes {
		o.answer.ErrorCode = r.Explain(readCode(o.fail), o.fail)
	}
}
