package transactions

import (
	"cmp"
	"context"
	"math/rand/v2"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkasession"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// code is Request.TransactionCode for a request whose version may know PRODUCER_FENCED (KIP-588).
func code(r *api.Request, err error, knowsFenced bool) int16 {
	c := r.TransactionCode(err)
	if c == api.InvalidProducerEpoch && knowsFenced {
		return r.Explain(api.ProducerFenced, err)
	}
	return c
}

// initProducerID gives a producer its id. Without a transactional id, that is a random number. Such ids count only
// within one identity, so nothing is stored and no right is needed.
func initProducerID(_ context.Context, r *api.Request, q *kmsg.InitProducerIDRequest, a *kmsg.InitProducerIDResponse) {
	if q.TransactionalID == nil {
		a.ProducerID = rand.Int64()
		return
	}
	if err := initTransactions(r, q, a); err != nil {
		a.ErrorCode = code(r, err, q.Version >= 4)
		a.ProducerID = -1
		a.ProducerEpoch = -1
	}
}

func initTransactions(r *api.Request, q *kmsg.InitProducerIDRequest, a *kmsg.InitProducerIDResponse) error {
	t, err := r.Transaction(*q.TransactionalID, q.ProducerID, q.ProducerEpoch)
	timeout := time.Duration(q.TransactionTimeoutMillis) * time.Millisecond
	switch most := cmp.Or(r.Options.TransactionTimeoutMax, api.TransactionTimeoutMaxDefault); {
	case err != nil:
		return err
	case (q.ProducerID < 0) != (q.ProducerEpoch < 0):
		return api.Errorf(api.InvalidRequest, "send both a producer id and an epoch, or neither")
	case timeout <= 0 || timeout > most:
		return api.Errorf(api.InvalidTransactionTimeout, "transaction.timeout.ms is %d; it must be from 1 to %d, "+
			"which is the broker's setting kafka.transaction_timeout_max", timeout.Milliseconds(), most.Milliseconds())
	}

	now, fail := t.Init(timeout)
	if fail != nil {
		return fail
	}

	a.ProducerID = now.Producer
	a.ProducerEpoch = int16(now.Epoch)
	return nil
}

// addPartitions adds all partitions, or none if one of them is refused.
func addPartitions(_ context.Context, r *api.Request, q *kmsg.AddPartitionsToTxnRequest,
	a *kmsg.AddPartitionsToTxnResponse) {
	t, err := r.Transaction(q.TransactionalID, q.ProducerID, q.ProducerEpoch)
	var added []topic.PartitionID
	var outcome int16 // the code for all partitions that have no error of their own
	for _, asked := range q.Topics {
		answers := make([]kmsg.AddPartitionsToTxnResponseTopicPartition, len(asked.Partitions))
		a.Topics = append(a.Topics, kmsg.AddPartitionsToTxnResponseTopic{Topic: asked.Topic, Partitions: answers})
		for i, p := range asked.Partitions {
			answers[i].Partition = p
		}

		// The answer has no code for the whole request, so every partition is listed even after an error.
		if err != nil {
			continue
		}

		ids, fail := t.Partitions(asked.Topic)
		for i, p := range asked.Partitions {
			if p >= 0 && int(p) < len(ids) {
				added = append(added, ids[p])
			} else {
				answers[i].ErrorCode = cmp.Or(r.TransactionCode(fail), api.UnknownTopicOrPartition)
				outcome = api.OperationNotAttempted
			}
		}
	}

	if err == nil && outcome == 0 {
		err = t.Add(added)
	}

	outcome = cmp.Or(outcome, code(r, err, q.Version >= 2)) // Version 2 has introduced PRODUCER_FENCED (KIP-588).
	for _, t := range a.Topics {
		for i := range t.Partitions {
			t.Partitions[i].ErrorCode = cmp.Or(t.Partitions[i].ErrorCode, outcome)
		}
	}
}

func addOffsets(_ context.Context, r *api.Request, q *kmsg.AddOffsetsToTxnRequest, a *kmsg.AddOffsetsToTxnResponse) {
	t, err := r.Transaction(q.TransactionalID, q.ProducerID, q.ProducerEpoch)
	a.ErrorCode = r.TransactionCode(err)
	if err != nil {
		return
	}
	g, err := kafkasession.OpenGroup(r.Caller(), q.Group)
	a.ErrorCode = r.Explain(api.GroupCode(err), err)
	if err == nil {
		a.ErrorCode = code(r, t.AddGroup(g), q.Version >= 2)
	}
}

// endTransaction commits or aborts a transaction. From version 5 on (KIP-890), the producer also gets a new epoch.
func endTransaction(_ context.Context, r *api.Request, q *kmsg.EndTxnRequest, a *kmsg.EndTxnResponse) {
	t, err := r.Transaction(q.TransactionalID, q.ProducerID, q.ProducerEpoch)
	if err == nil {
		now, fail := t.End(q.Commit, q.Version >= 5)
		err = fail
		if fail == nil {
			a.ProducerID = now.Producer
			a.ProducerEpoch = int16(now.Epoch)
		}
	}
	a.ErrorCode = code(r, err, q.Version >= 2)
}
