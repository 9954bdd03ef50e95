package segmentstate

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// SegmentView is the part of a View that has the segments of the log.
type SegmentView struct {
	segment uint64
	layout  plan.Layout
	erasure Erasure
}

// Machine applies the commands that change a SegmentView, and restores it from a checkpoint.
type Machine struct {
	*SegmentView
	now *timeline.Point

	rotatedAt uint64 // the last entry that ended a segment
}

// New returns a machine that changes v, and nothing else.
func New(v *SegmentView, now *timeline.Point) *Machine {
	return &Machine{SegmentView: v, now: now}
}

// SetActive sets the number of the active segment, in a new or restored state.
func (m *Machine) SetActive(segment uint64) { m.segment = segment }

// Rotate ends a segment after the current entry, unless it has ended already.
func (m *Machine) Rotate(segment uint64) (rotated bool, _ apply.Result) {
	switch {
	case segment > m.segment:
		return false, apply.Result{Status: apply.StatusConflict,
			Text: fmt.Sprintf("segment %d is active, not %d", m.segment, segment)}
	case segment < m.segment:
		return false, apply.Result{}
	case m.rotatedAt == m.now.Applied():
		return false, apply.Result{Status: apply.StatusConflict,
			Text: "this entry ends a segment already: the next one would be empty"}
	}

	m.layout = m.layout.Rotated(m.segment)
	m.segment++
	m.rotatedAt = m.now.Applied()
	return true, apply.Result{}
}

// Segment is the number of the active segment of the log, from 1.
func (v *SegmentView) Segment() uint64 { return v.segment }
