package state

import "github.com/waxwing-mq/waxwing/storage/plan"

// segmentView is the part of a View that has the segments of the log.
type segmentView struct {
	segment uint64
	layout  plan.Layout
	erasure Erasure
}

// segmentMachine applies the commands that change a segmentView, and restores it from a checkpoint.
type segmentMachine struct {
	*segmentView
	m *Machine

	rotatedAt uint64 // the last entry that ended a segment
}

func (*segmentMachine) in(m *Machine) *segmentMachine { return &m.segments }
