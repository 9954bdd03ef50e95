package transactions

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/request"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
)

// Calls lists the requests of this package. Later versions of AddPartitionsToTxn are for Kafka's brokers.
func Calls() []api.Call {
	transact := session.Transacting
	return []api.Call{
		{Key: kmsg.InitProducerID, Keeps: request.KeepsProgress, Max: 5, Right: transact,
			Handler: api.Handle(initProducerID)},
		{Key: kmsg.AddPartitionsToTxn, Keeps: request.KeepsProgress, Max: 3, Right: transact,
			Handler: api.Handle(addPartitions)},
		{Key: kmsg.AddOffsetsToTxn, Keeps: request.KeepsProgress, Max: 4, Right: session.Consuming,
			Handler: api.Handle(addOffsets)},
		{Key: kmsg.EndTxn, Keeps: request.KeepsRecords, Max: 5, Right: transact, Handler: api.Handle(endTransaction)},
		{Key: kmsg.DescribeProducers, Keeps: request.KeepsMemory, Right: session.ListingOffsets,
			Handler: api.Handle(describeProducers)},
		{Key: kmsg.DescribeTransactions, Keeps: request.KeepsMemory, Right: session.DescribingTransaction,
			Handler: api.Handle(describeTransactions)},
		{Key: kmsg.ListTransactions, Keeps: request.KeepsMemory, Max: 1, Handler: api.Handle(listTransactions)},
	}
}
