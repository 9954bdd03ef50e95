package records

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkasession"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/recordbatch"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state/txnstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

var converters = sync.Pool{New: func() any { return new(recordbatch.Converter) }}

// producing is a Produce request until each of its batches has an outcome.
type producing struct {
	caller *session.Access
	oldest *oldestBatches

	overflowed bool         // oldest was full for a batch of this request
	outcomes   chan outcome // has room for all batches, so that nobody waits to send

	request         *api.Request
	transactionalID *string
	version         int16

	shared kafkasession.ProduceRequest

	othersNamed int // see othersNamedMax
}

// othersNamedMax is how many refused records an answer names, besides the first of each batch. Each has a text, so
// without a limit a small request could cause a huge answer.
const othersNamedMax = 1000

type outcome struct {
	answer *kmsg.ProduceResponseTopicPartition
	offset int64
	err    error
	place  batchPosition
}

// produce proposes the batches in order, and returns a function that waits for their outcomes. So the connection can
// read the next request meanwhile. Even with acks=1, a batch is acknowledged only once a majority has stored it. With
// acks=0 there is no answer, and an error ends the connection.
func produce(ctx context.Context, r *api.Request, q *kmsg.ProduceRequest, a *kmsg.ProduceResponse) func() error {
	batches := 0
	refusal := checkProduce(q)
	for _, t := range q.Topics {
		batches += len(t.Partitions)
	}

	p := &producing{
		caller:          r.Caller(),
		oldest:          api.ConnState[oldestBatches](r),
		outcomes:        make(chan outcome, batches),
		request:         r,
		transactionalID: q.TransactionID,
		version:         q.Version,
		shared:          kafkasession.ProduceRequest{Order: api.ConnState[kafkasession.RetryOrder](r)},
	}
	for _, t := range q.Topics {
		answers := make([]kmsg.ProduceResponseTopicPartition, len(t.Partitions))
		a.Topics = append(a.Topics, kmsg.ProduceResponseTopic{Topic: t.Topic, Partitions: answers})
		_, badName := api.TopicName(t.Topic)
		for i, part := range t.Partitions {
			answers[i].Default()
			answers[i].Partition = part.Partition
			if err := cmp.Or(refusal, badName); err != nil {
				p.outcomes <- outcome{answer: &answers[i], err: err}
			} else {
				p.propose(t.Topic, part.Records, &answers[i])
			}
		}
	}

	// The function below must not refer to the request, whose memory is released before it runs.
	silent := q.Acks == 0
	return func() error {
		err := p.finish(ctx, silent)
		if err == nil { // every batch has its outcome
			addLogStarts(p.caller, a)
		}
		a.ThrottleMillis = throttleMillis(p.caller, protocol.QuotaPublish)
		return err
	}
}

// addLogStarts adds the first offset of each partition that has stored its batch.
func addLogStarts(c *session.Access, a *kmsg.ProduceResponse) {
	for _, answer := range a.Topics {
		t := c.Topic(topic.Name(answer.Topic))
		for i, p := range answer.Partitions {
			if p.ErrorCode == 0 && t != nil && int(p.Partition) < len(t.Partitions) { // The topic may have been recreated.
				answer.Partitions[i].LogStartOffset, _ = c.PartitionRange(t, int(p.Partition))
			}
		}
	}
}

// throttleMax limits the pause that a client is asked for, so that it soon notices a higher quota.
const throttleMax = 5 * time.Second

// throttleMillis is how long the next request would wait for a quota. Clients pause for this time by themselves.
func throttleMillis(c *session.Access, quota string) int32 {
	_, wait := c.Throttle(quota)
	return int32(min(wait, throttleMax).Milliseconds())
}

func checkProduce(q *kmsg.ProduceRequest) error {
	if q.Acks < -1 || q.Acks > 1 {
		return api.Errorf(api.InvalidRequiredAcks, "acks is %d; it must be 0, 1 or all", q.Acks)
	}
	return nil
}

// propose passes one batch on to be stored. Exactly one outcome for it arrives on p.outcomes, now or later.
func (p *producing) propose(name string, raw []byte, answer *kmsg.ProduceResponseTopicPartition) {
	parsed, err := recordbatch.Parse(raw)
	b := kafkasession.ProduceBatch{Topic: name, Partition: uint32(answer.Partition), Compress: parsed.Compressed(),
		Received: len(raw), Request: &p.shared, Repack: parsed.Repack}
	var at batchPosition
	if parsed.Transactional && err == nil {
		b.Adds = p.version >= 12 // With KIP-890, a batch adds its partition to the transaction.
		transactionalID := *cmp.Or(p.transactionalID, new(""))
		b.Transaction, err = p.request.Transaction(transactionalID, parsed.Producer, parsed.Epoch)
		if err != nil {
			p.outcomes <- outcome{answer: answer, err: err}
			return
		}
	}

	// Only an idempotent producer has an id. Oldest says that no earlier batch of this connection is still to be stored.
	// Without it, a new producer's second batch could be stored after its first was rejected.
	if parsed.Producer >= 0 {
		b.Producer = txnstate.KafkaProducer(parsed.Producer, parsed.Transactional)
		b.Epoch = uint64(parsed.Epoch)
		b.Sequence = uint64(parsed.Sequence)

		key := sequenceKey(&b)
		oldest, noted := p.oldest.add(key, b.Sequence)
		b.Oldest = oldest
		p.overflowed = p.overflowed || !noted && p.oldest.isFull()
		at = batchPosition{key: key, sequence: parsed.Sequence, next: parsed.NextSequence(), unnoted: !noted}
	}

	b.BytesMax = parsed.ConvertedBytes(p.caller.Limits.ProduceBytes())

	// Convert is called only after the right to publish is checked and memory is reserved. So only a client that may
	// publish learns what is wrong with its batch, and a waiting batch holds no converter, which is large.
	var converter *recordbatch.Converter
	var refusal error // more precise than the error that the callback below gets
	b.Convert = func(options kafkasession.ConvertOptions) ([]protocol.PlainBatch, []byte, error) {
		refusal = err
		answer.ErrorRecords = nil // Convert may be called again.
		if err != nil {
			return nil, nil, apierror.Invalid("%v", err)
		}
		if converter == nil {
			converter = converters.Get().(*recordbatch.Converter)
		}

		converter.NeedsKeys = options.Compacted
		converter.KeepsCodec = options.KeepsCodec
		converter.OthersMax = othersNamedMax - p.othersNamed
		blobs, kept, err := converter.Convert(&parsed, &options.Limits, b.BytesMax)
		if e, ok := errors.AsType[*recordbatch.RecordError](err); ok {
			refusal = refuseRecord(e, parsed.Count(), answer)
		}
		return blobs, kept, err
	}

	kafkasession.Produce(p.caller, &b, func(r kafkasession.Produced) {
		if r.Fail != nil {
			p.outcomes <- outcome{answer: answer, err: cmp.Or[error](refusal, r.Fail), place: at}
			return
		}
		p.oldest.stored(at)
		answer.LogAppendTime = r.AppendMs
		p.outcomes <- outcome{answer: answer, offset: int64(r.Offset), place: at}
	})
	if converter != nil {
		converters.Put(converter)
	}
	p.countNamed(answer.ErrorRecords)
}

// countNamed counts refused records against othersNamedMax, and their memory against the identity until the answer is
// written. The connection counts only the entries of the request, which may be a single one.
func (p *producing) countNamed(records []kmsg.ProduceResponseTopicPartitionErrorRecord) {
	if len(records) == 0 {
		return
	}
	p.othersNamed += len(records) - 1

	const recordBytes = 64 // without its text
	bytes := 0
	for _, record := range records {
		bytes += recordBytes + len(*record.ErrorMessage)
	}
	p.request.Defer(p.request.Session.CountUnsent(bytes))
}

// refuseRecord returns the error for a batch with bad records, and names those records in the answer. After
// MESSAGE_TOO_LARGE, the Java client splits a batch and sends the parts, endlessly if they do not get smaller. So only
// a record that is alone in its batch gets that code.
func refuseRecord(e *recordbatch.RecordError, count int, a *kmsg.ProduceResponseTopicPartition) error {
	if _, large := errors.AsType[*batch.LimitError](e); large && count == 1 {
		return api.Errorf(api.MessageTooLarge, "%v", e)
	}

	for _, record := range append([]recordbatch.RecordError{*e}, e.Others...) {
		a.ErrorRecords = append(a.ErrorRecords, kmsg.ProduceResponseTopicPartitionErrorRecord{
			RelativeOffset: int32(record.Index), ErrorMessage: api.Text(record.Err)})
	}

	if errors.Is(e, batch.ErrEventAhead) {
		return api.Errorf(api.InvalidTimestamp, "%v", e)
	}
	return api.Errorf(api.InvalidRecord, "%v", e)
}

var errFenced = apierror.New(protocol.CodeNotLeader, "this node has lost contact with the cluster; connect again")

// finish waits for all outcomes, and completes the answer. As in Kafka, a producer with acks=0 (silent) gets no answer,
// and learns of an error by losing its connection.
func (p *producing) finish(ctx context.Context, silent bool) error {
	var first error
	orderUnknown, notLeader := false, false
	gaps := api.ConnState[gaps](p.request)
	for range cap(p.outcomes) {
		select {
		case o := <-p.outcomes:
			o.err = gaps.answer(o.place, o.err)
			orderUnknown = orderUnknown || errors.Is(o.err, errUnknownOrder)
			if p.version >= 11 {
				o.err = api.Abortable(o.err)
			}
			o.fill()
			notLeader = notLeader || o.answer.ErrorCode == api.NotLeaderOrFollower
			first = cmp.Or(first, o.err)
		case <-ctx.Done():
			return api.ErrNoAnswer
		}
	}

	// This connection would give that answer for ever. On a new one, a client begins with its oldest batches.
	if orderUnknown && !p.overflowed {
		return errUnknownOrder
	}

	// Metadata may still name this node for a partition with assigned replicas. Only a new connection can write there.
	if notLeader && kafkasession.IsFenced(p.caller) {
		p.request.Defer(func() { p.request.Session.End(errFenced) })
	}

	if silent {
		return cmp.Or(first, api.ErrNoAnswer)
	}
	return nil
}

func (o outcome) fill() {
	a := o.answer
	a.BaseOffset = o.offset
	if o.err != nil {
		a.BaseOffset = -1
		a.ErrorCode = produceCode(o.err)
		a.ErrorMessage = api.Text(o.err)
	}
	if a.ErrorCode == api.UnknownProducerID { // with -1, Java would retry for ever
		a.LogStartOffset = 0
	}
}

// tryOtherNodeCodes are the errors after which another node might succeed. NOT_LEADER_OR_FOLLOWER makes clients look
// for that node. It also says that nothing was written, so it is not used for an unknown outcome.
var tryOtherNodeCodes = []protocol.Code{protocol.CodeNotLeader, protocol.CodeNoQuorum, protocol.CodeShutdown}

func produceCode(err error) int16 {
	_, malformed := errors.AsType[*batch.FormatError](err)
	switch fail := apierror.As(err); {
	case errors.Is(err, recordbatch.ErrChecksum):
		return api.CorruptMessage
	case malformed, fail != nil && fail.Code() == protocol.CodeInvalid:
		return api.InvalidRecord
	case fail != nil && fail.Code() == protocol.CodeConflict:
		return api.UnknownProducerID
	case fail != nil && api.Code(err) == api.NotEnoughReplicas && slices.Contains(tryOtherNodeCodes, fail.Code()):
		return api.NotLeaderOrFollower
	}

	return api.Code(err)
}
