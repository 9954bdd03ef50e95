package transactions

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
)

// Calls lists the requests of this package. Later versions of AddPartitionsToTxn are for Kafka's brokers.
func Calls() []api.Call {
	transact := session.Transacting
	return []api.Call{
		{Key: kmsg.InitProducerID, Keeps: apierror.KeepsProgress, Max: 5, Right: transact,
			Handler: api.Handle(initProducerID)},
		{Key: kmsg.AddPartitionsToTxn, Keeps: apierror.KeepsProgress, Max: 3, Right: transact,
			Handler: api.Handle(addPartitions)},
		{Key: kmsg.AddOffsetsToTxn, Keeps: apierror.KeepsProgress, Max: 4, Right: session.Consuming,
			Handler: api.Handle(addOffsets)},
		{Key: kmsg.EndTxn, Keeps: apierror.KeepsRecords, Max: 5, Right: transact, Handler: api.Handle(endTransaction)},
		{Key: kmsg.DescribeProducers, Keeps: apierror.KeepsMemory, Right: session.ListingOffsets,
			Handler: api.Handle(describeProducers)},
		{Key: kmsg.DescribeTransactions, Keeps: apierror.KeepsMemory, Right: session.DescribingTransaction,
			Handler: api.Handle(describeTransactions)},
		{Key: kmsg.ListTransactions, Keeps: apierror.KeepsMemory, Max: 1, Handler: api.Handle(listTransactions)},
	}
}
