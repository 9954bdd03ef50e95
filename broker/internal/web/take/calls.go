package take

import (
	"net/http"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
)

// Calls returns the calls of this package.
func Calls() []api.Call {
	return api.Tagged("groups", []api.Call{{
		Name: "takeRecords", Method: http.MethodPost, Keeps: apierror.KeepsRecords, Path: "/v1/groups/{group}/take",
		Right: "consume", Quota: "read",
		Summary: "Lease records of a consumer group",
		Params: []api.Param{
			{Name: "max", Type: api.Integer, Doc: "The maximum number of records to return, from 1 (default) to 1000."},
			{Name: "wait", Type: api.Duration, Doc: "How long to wait for the first record, from 0s (default) to 1m."},
		},
		Answer:  api.JSON(Taken{}),
		Example: api.Example{Path: "/v1/groups/billing/take?max=10"},
		Handle:  take,
	}, {
		Name: "settleLeases", Method: http.MethodPost, Keeps: apierror.KeepsRecords, Path: "/v1/groups/{group}/settle",
		Right:   "consume",
		Summary: "Ack, nack, postpone, extend, reject or release leased records",
		Body:    api.JSON(Settlements{}), Answer: api.JSON(Settled{}), Partial: api.JSON(Settled{}),
		Example: api.Example{Path: "/v1/groups/billing/settle", ContentType: api.MediaJSON,
			Body: `{"leases": [{"lease": "LEASE", "action": "ack"}]}`},
		Handle: settle,
	}})
}
