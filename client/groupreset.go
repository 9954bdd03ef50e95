package client

import (
	"context"
	"time"

	"github.com/waxwing-mq/waxwing/client/internal/rpc"
	"github.com/waxwing-mq/waxwing/protocol"
)

// GroupReset says to which position a group moves.
type GroupReset struct {
	To        Start   // the new position; AtOffset needs exactly one partition
	Topic     string  // reset only this topic; empty means all topics of the group
	Partition *uint32 // reset only this partition; nil means all
}

// ResetMove says how a reset moves a group in one partition.
//
// For its fields, see [protocol.GroupMove].
type ResetMove = protocol.GroupMove

// ResetPlan is the effect of a reset that has not happened yet. Pass it to Reset.
type ResetPlan struct {
	Group string
	Moves []ResetMove
	Kafka bool // a group of Kafka clients: Reset fails with ErrConflict while it has members

	request protocol.GroupReset
	planned time.Time
}

// PlanReset returns what a reset would do, and changes nothing.
func (g *Groups) PlanReset(ctx context.Context, name string, to GroupReset) (*ResetPlan, error) {
	m := protocol.GroupReset{Name: name, Topic: to.Topic, Dry: true}
	m.Start, m.Value = to.To.wire()
	if to.Partition != nil {
		m.HasPartition, m.Partition = true, *to.Partition
	}

	answer, err := rpc.Call[*protocol.GroupPlan](ctx, caller{g.c}, "plan reset of group", name, rpc.Again, &m)
	if err != nil {
		return nil, err
	}

	m.Dry = false
	m.Resets = answer.Resets
	return &ResetPlan{name, answer.Moves, answer.Kafka, m, time.Now()}, nil
}

// Reset carries out a plan and returns what it did, which can differ if new records have arrived. Members continue by
// themselves; settlements of records that they hold have no effect. ErrConflict means that the group was reset in the
// meantime: plan again.
func (g *Groups) Reset(ctx context.Context, plan *ResetPlan) ([]ResetMove, error) {
	m := plan.request

	// A relative time must mean the same moment as in the plan.
	if m.Start == protocol.StartAgo {
		m.Value += time.Since(plan.planned).Milliseconds()
	}
	answer, err := rpc.Call[*protocol.GroupPlan](ctx, caller{g.c}, "reset group", plan.Group, rpc.Once, &m)
	if err != nil {
		return nil, err
	}
	return answer.Moves, nil
}
