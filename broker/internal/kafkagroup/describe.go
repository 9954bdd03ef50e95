package kafkagroup

import (
	"context"

	"github.com/waxwing-mq/waxwing/internal/state"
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
)

// Description is a group at one moment. During a rebalance, its assignments are the earlier ones or none.
type Description struct {
	Name  topic.Name
	Phase Phase
	state.KafkaGeneration
}

// Describe returns the phase and the members of a group.
func (c *Coordinator) Describe(name topic.Name) (d Description, err error) {
	err = c.do(name, func(_ context.Context, g *group) error {
		d = Description{name, g.phase, g.snapshot()}
		if _, exists := g.stored(); !exists && g.phase == Empty {
			d.Phase = Dead
		}
		return nil
	})
	return d, err
}
