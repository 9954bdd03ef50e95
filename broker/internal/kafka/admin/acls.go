package admin

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
)

// errNoACLs has the code of a Kafka without ACLs, after which tools hide or skip them. An empty list would claim that
// nobody has a right.
var errNoACLs = api.Errorf(api.SecurityDisabled,
	"there are no Kafka ACLs; every request is checked against Waxwing's policy, see `waxwing policy`")

func describeACLs(_ context.Context, _ *api.Request, _ *kmsg.DescribeACLsRequest, a *kmsg.DescribeACLsResponse) {
	a.ErrorCode, a.ErrorMessage = outcome(errNoACLs)
}

func createACLs(_ context.Context, _ *api.Request, q *kmsg.CreateACLsRequest, a *kmsg.CreateACLsResponse) {
	a.Results = make([]kmsg.CreateACLsResponseResult, len(q.Creations))
	for i := range a.Results {
		a.Results[i].ErrorCode, a.Results[i].ErrorMessage = outcome(errNoACLs)
	}
}

func deleteACLs(_ context.Context, _ *api.Request, q *kmsg.DeleteACLsRequest, a *kmsg.DeleteACLsResponse) {
	a.Results = make([]kmsg.DeleteACLsResponseResult, len(q.Filters))
	for i := range a.Results {
		a.Results[i].ErrorCode, a.Results[i].ErrorMessage = outcome(errNoACLs)
	}
}
