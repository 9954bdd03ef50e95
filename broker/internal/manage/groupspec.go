package manage

import (
	"cmp"
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/request"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// normalized returns the settings of a group in the form that the state machine stores. The state machine checks their
// values.
func normalized(c *session.Caller, spec protocol.GroupSpec) (protocol.GroupSpec, *request.Error) {
	for _, text := range spec.Topics {
		if _, err := topic.ParsePattern(text); err != nil {
			return spec, request.From(c.Node.Logger, err)
		}
	}
	if spec.Order > protocol.OrderKey {
		return spec, request.Invalid("unknown order %d; 0 is none, 1 is by key", spec.Order)
	}
	spec.AckWait = cmp.Or(spec.AckWait, protocol.DefaultAckWait)
	slices.SortFunc(spec.Filters, protocol.CompareFilters)
	return spec, nil
}
