package kafkagroup

import (
	"context"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Phase is what Kafka calls the state of a group.
type Phase string

// Phases, with Kafka's names.
const (
	Dead                Phase = "Dead" // the group does not exist
	Empty               Phase = "Empty"
	PreparingRebalance  Phase = "PreparingRebalance"
	CompletingRebalance Phase = "CompletingRebalance"
	Stable              Phase = "Stable"

	// Only the consumer protocol has these phases.
	Assigning   Phase = "Assigning"   // the targets are being computed
	Reconciling Phase = "Reconciling" // a member has not reached its target
)

// Description is a group at one moment. During a rebalance, its assignments are the earlier ones or none.
type Description struct {
	Name  topic.Name
	Phase Phase
	groupstate.KafkaGeneration

	// Targets has the partitions that each member of the consumer protocol should have, by member id; read-only.
	Targets map[string][]topic.PartitionID

	// Waiting says that consumers of the other protocol are waiting for the members to leave.
	Waiting bool
}

// Describe returns the phase and the members of a group.
func (c *Coordinator) Describe(name topic.Name) (d Description, err error) {
	err = c.do(name, func(_ context.Context, g *group) error {
		d = Description{Name: name, Phase: g.phase, KafkaGeneration: g.snapshot()}
		d.Type = g.groupType()
		d.Waiting = time.Since(g.turnedAway) < waitingFor
		if g.consumers != nil {
			g.consumers.describe(&d)
		}
		if _, exists := g.stored(); !exists && g.phase == Empty {
			d.Phase = Dead
		}
		return nil
	})
	return d, err
}

// describe fills in the phase and the targets.
func (g *consumerGroup) describe(d *Description) {
	d.Targets = map[string][]topic.PartitionID{}
	for _, m := range g.members {
		d.Targets[m.ID] = m.target
		if !g.reconciled(m) {
			d.Phase = Reconciling
		}
	}

	if g.assigning {
		d.Phase = Assigning
	}
}
