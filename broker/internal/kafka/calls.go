package kafka

import (
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/admin"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/groups"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/records"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/transactions"
)

// Calls returns the one table of what Kafka clients may send: key -> versions -> handler.
func Calls() []api.Call {
	return withAPIVersions(slices.Concat(
		admin.Calls(),
		groups.Calls(),
		records.Calls(),
		transactions.Calls(),
	))
}
