package records

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
)

// Calls returns the rows of this package in the table of requests.
func Calls() []api.Call {
	return []api.Call{
		{Key: kmsg.Produce, Keeps: apierror.KeepsRecords, Min: 3, Max: 12, ListedFromZero: true,
			BytesMax: api.FrameBytesMax, Right: session.Publishing, Handler: api.Pipeline(produce)},
		{Key: kmsg.Fetch, Keeps: apierror.KeepsMemory, Min: 4, Max: 12, Right: session.Subscribing,
			Handler: api.Handle(fetch)},
		{Key: kmsg.ListOffsets, Keeps: apierror.KeepsMemory, Min: 1, Max: 7,
			Right:   session.ListingOffsets,
			Handler: api.Handle(listOffsets)},
		{Key: kmsg.OffsetForLeaderEpoch, Keeps: apierror.KeepsMemory, Min: 2, Max: 4,
			Right:   session.ListingOffsets,
			Handler: api.Handle(offsetForLeaderEpoch)},
	}
}
