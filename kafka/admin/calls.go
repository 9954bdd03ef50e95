package admin

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/kafka/api"
	"github.com/waxwing-mq/waxwing/policy"
)

// Calls returns this package's rows of the table.
func Calls() []api.Call {
	return []api.Call{
		{Key: kmsg.Metadata, Max: 12, Right: policy.Subscribe, Handler: api.Handle(metadata)},
	}
}
