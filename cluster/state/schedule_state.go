package state

import (
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// scheduleView is the part of a View that has the scheduled records.
type scheduleView struct {
	scheduled         btree.Tree[topic.Offset, *Scheduled]        // by id
	dueByTarget       btree.Tree[string, *Scheduled]              // by targetKey
	dueByPublisher    btree.Tree[string, *Scheduled]              // by publisherKey
	firstDue          btree.Tree[string, *Scheduled]              // the earliest record of each publisher, by dueKey
	scheduledByOffset btree.Tree[topic.Offset, *Scheduled]        // by At
	scheduledFor      btree.Tree[topic.PartitionID, scheduleSize] // by Target
	scheduledBytes    uint64                                      // the sum of the bytes in scheduledFor
}

// scheduleSize is the size of some scheduled records.
type scheduleSize struct {
	records uint64
	bytes   uint64 // the sum of Scheduled.StoredBytes
}

func (v *scheduleView) freeze() {
	btree.Freeze(&v.scheduled)
	btree.Freeze(&v.dueByTarget)
	btree.Freeze(&v.dueByPublisher)
	btree.Freeze(&v.firstDue)
	btree.Freeze(&v.scheduledByOffset)
	btree.Freeze(&v.scheduledFor)
}

// scheduleMachine applies the commands that change a scheduleView, and restores it from a checkpoint.
type scheduleMachine struct {
	*scheduleView
	m *Machine
}

func (*scheduleMachine) in(m *Machine) *scheduleMachine { return &m.schedule }
