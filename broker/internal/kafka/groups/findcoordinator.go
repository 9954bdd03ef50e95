package groups

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkasession"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
)

// Types of coordinators.
const (
	ofGroup       = 0
	ofTransaction = 1
)

// findCoordinator names the raft leader as the coordinator of every group and transaction.
func findCoordinator(_ context.Context, r *api.Request, q *kmsg.FindCoordinatorRequest,
	a *kmsg.FindCoordinatorResponse) {
	leader := r.Leader()
	find := func(key string) kmsg.FindCoordinatorResponseCoordinator {
		c := kmsg.FindCoordinatorResponseCoordinator{Key: key, NodeID: leader.ID, Host: leader.Host, Port: leader.Port}
		if err := checkKey(r, q.CoordinatorType, key); err != nil {
			c.ErrorCode = code(err)
			c.ErrorMessage = api.Text(err)
			c.NodeID = -1
			c.Host = ""
			c.Port = -1
		}
		return c
	}

	for _, key := range distinct(q.CoordinatorKeys) {
		a.Coordinators = append(a.Coordinators, find(key))
	}

	if q.Version < 4 { // These versions ask for a single key.
		c := find(q.CoordinatorKey)
		a.ErrorCode = c.ErrorCode
		a.ErrorMessage = c.ErrorMessage
		a.NodeID = c.NodeID
		a.Host = c.Host
		a.Port = c.Port
	}
}

func checkKey(r *api.Request, keyType int8, key string) error {
	switch keyType {
	case ofGroup:
		_, err := kafkasession.OpenGroup(r.Caller(), key)
		return err
	case ofTransaction:
		return api.OfTransactionalID(r.Caller().For(session.DescribingTransaction).Check(key))
	}
	return api.Errorf(api.InvalidRequest, "Waxwing has no coordinators of type %d", keyType)
}
