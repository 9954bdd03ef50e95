package state

import (
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// kafkaGroupView is the part of a View that has the Kafka groups and their offsets.
type kafkaGroupView struct {
	kafkaGroups btree.Tree[topic.Name, *KafkaGroup]
}

func (v *kafkaGroupView) freeze() {
	btree.Freeze(&v.kafkaGroups)
}

// kafkaGroupMachine applies the commands that change a kafkaGroupView, and restores it from a checkpoint.
type kafkaGroupMachine struct {
	*kafkaGroupView
	m *Machine
}

func (*kafkaGroupMachine) in(m *Machine) *kafkaGroupMachine { return &m.kafkaGroups }
