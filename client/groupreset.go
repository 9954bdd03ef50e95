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

	// Lines say what is delivered again, skipped and deleted. They are for people, and their words may change. Brokers
	// before 0.4.0 send none.
	Lines []string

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
	m.Confirm = answer.Confirm
	return &ResetPlan{name, answer.Moves, answer.Kafka, answer.Lines, m, time.Now()}, nil
}

// Reset moves a group to the positions of a plan, and returns what it did. It skips no record that has arrived since,
// except with brokers before 0.4.0. Members continue by themselves; settlements of records that they hold have no
// effect. ErrConflict means that the group was reset in the meantime, or would lose more than planned: plan again.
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
