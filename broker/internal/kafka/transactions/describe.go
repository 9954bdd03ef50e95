package transactions

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkasession"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/txnstate"
	"github.com/waxwing-mq/waxwing/protocol"
)

// states has Kafka's name for each phase of a transaction. The last four never occur here, but are valid in filters.
var states = []string{txnstate.TransactionEmpty: "Empty", txnstate.TransactionOpen: "Ongoing",
	txnstate.TransactionCommitted: "CompleteCommit", txnstate.TransactionAborted: "CompleteAbort",
	"PrepareCommit", "PrepareAbort", "PrepareEpochFence", "Dead"}

// listTransactions lists the transactions that the caller may see and that match the request's filters. It is
// linearizable, but a node that has not led recently answers with an empty list.
func listTransactions(_ context.Context, r *api.Request, q *kmsg.ListTransactionsRequest,
	a *kmsg.ListTransactionsResponse) {
	c := r.Caller()
	if c.After(protocol.AfterLinearizable) != nil {
		a.ErrorCode = api.CoordinatorNotAvailable
		return
	}

	wanted := map[string]bool{}
	for _, name := range q.StateFilters {
		wanted[name] = true
		if !slices.Contains(states, name) {
			a.UnknownStateFilters = append(a.UnknownStateFilters, name)
		}
	}

	// Clients ask every broker and merge the answers, so only the leader lists anything. A former leader does so for
	// another minute, the length of a client's call. Otherwise a client might reach each node while it is a follower.
	if !c.MayHaveLed(time.Minute) {
		return
	}

	// The transactions are visited twice: first to count them, and then, once memory is reserved, to list them.
	slices.Sort(q.ProducerIDFilters)
	nowMs, count := c.LogTimeMs(), 0
	listed := func(t *txnstate.Transaction) bool {
		_, named := slices.BinarySearch(q.ProducerIDFilters, t.Producer)
		producerMatches := named || len(q.ProducerIDFilters) == 0
		stateMatches := wanted[states[t.Phase]] || len(wanted) == 0
		openLongEnough := t.Phase == txnstate.TransactionOpen && nowMs-t.ChangedMs > q.DurationFilterMillis
		return producerMatches && stateMatches && (q.DurationFilterMillis < 0 || openLongEnough)
	}

	for t := range kafkasession.Transactions(c) { // a list of them would take much memory while the request waits for it
		if listed(t) {
			count++
		}
	}

	if r.ReserveEntries(count) != nil {
		return
	}

	for t := range kafkasession.Transactions(c) {
		if listed(t) {
			a.TransactionStates = append(a.TransactionStates, kmsg.ListTransactionsResponseTransactionState{
				TransactionalID: string(t.ID), ProducerID: t.Producer, TransactionState: states[t.Phase]})
		}
	}
}

// describeTransactions describes transactions by id, and is linearizable. It answers a repeated id only once.
func describeTransactions(_ context.Context, r *api.Request, q *kmsg.DescribeTransactionsRequest,
	a *kmsg.DescribeTransactionsResponse) {
	c := r.Caller()
	seen := map[string]bool{}
	behind := c.After(protocol.AfterLinearizable)
	for _, id := range q.TransactionalIDs {
		if seen[id] {
			continue
		}

		seen[id] = true
		d := kmsg.DescribeTransactionsResponseTransactionState{TransactionalID: id}
		switch t, fail := kafkasession.FindTransaction(c, id); {
		case fail != nil || behind != nil:
			d.ErrorCode = r.TransactionCode(api.OfTransactionalID(cmp.Or(fail, behind)))
		case t == nil:
			d.ErrorCode = api.TransactionalIDNotFound
		case r.ReserveEntries(t.PartitionCount()) != nil:
			return
		default:
			describe(r, t, &d)
		}

		a.TransactionStates = append(a.TransactionStates, d)
	}
}

func describe(r *api.Request, t *txnstate.Transaction, d *kmsg.DescribeTransactionsResponseTransactionState) {
	d.State = states[t.Phase]
	d.TimeoutMillis = int32(t.TimeoutMs)
	d.ProducerID = t.Producer
	d.ProducerEpoch = int16(t.Epoch)
	d.StartTimestamp = -1
	if t.Phase == txnstate.TransactionOpen {
		d.StartTimestamp = t.ChangedMs
	}

	index := map[string]int{}
	for p := range kafkasession.PartitionsOf(r.Caller(), t) {
		name := string(p.Topic)
		if _, ok := index[name]; !ok {
			index[name] = len(d.Topics)
			d.Topics = append(d.Topics, kmsg.DescribeTransactionsResponseTransactionStateTopic{Topic: name})
		}
		d.Topics[index[name]].Partitions = append(d.Topics[index[name]].Partitions, int32(p.Index))
	}
}

// describeProducers lists the producers of partitions, and is linearizable. It answers a repeated partition only once.
func describeProducers(_ context.Context, r *api.Request, q *kmsg.DescribeProducersRequest,
	a *kmsg.DescribeProducersResponse) {
	c := r.Caller()
	seen := map[[2]any]bool{}
	behind := c.After(protocol.AfterLinearizable) // It is an error if this node cannot catch up with the leader.
	for _, asked := range q.Topics {
		t, refusal := kafkasession.OpenTopic(c, asked.Topic)
		answer := kmsg.DescribeProducersResponseTopic{Topic: asked.Topic}
		for _, index := range asked.Partitions {
			if seen[[2]any{asked.Topic, index}] {
				continue
			}

			seen[[2]any{asked.Topic, index}] = true
			var list []state.ProducerState
			fail := cmp.Or(behind, refusal)
			if fail == nil {
				list, fail = t.Producers(uint32(index))
			}

			// The answer can be much larger than the request, so it needs more memory. An error means that the session has
			// ended.
			const producersPerEntry = 8
			if r.ReserveEntries(len(list)/producersPerEntry) != nil {
				return
			}

			p := kmsg.DescribeProducersResponseTopicPartition{Partition: index, ErrorCode: api.Code(fail),
				ErrorMessage: api.Text(fail)}
			for _, s := range list {
				p.ActiveProducers = append(p.ActiveProducers, kmsg.DescribeProducersResponseTopicPartitionActiveProducer{
					ProducerID: s.Producer, ProducerEpoch: int32(s.Epoch), LastSequence: s.LastSequence,
					LastTimestamp: s.LastMs, CoordinatorEpoch: -1, CurrentTxnStartOffset: int64(s.OpenFrom)})
			}
			answer.Partitions = append(answer.Partitions, p)
		}

		a.Topics = append(a.Topics, answer)
	}
}
