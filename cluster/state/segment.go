package state

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/internal/codec"
)

// RotateSegment ends the active segment of the log after its entry, on every replica. An entry can end only one.
// Segment is the number of the segment to end, so a repeat changes nothing.
type RotateSegment struct {
	Segment uint64
}

func (c *RotateSegment) fields(f *codec.Fields) {
	codec.Uint(f, &c.Segment)
}

func (sm *segmentMachine) onRotateSegment(c *RotateSegment, e *Effects) Result {
	m := sm.m
	var r Result
	switch {
	case c.Segment > sm.segment:
		r.Status = StatusConflict
		r.Text = fmt.Sprintf("segment %d is active, not %d", sm.segment, c.Segment)
	case c.Segment == sm.segment && sm.rotatedAt == m.next.applied:
		r.Status = StatusConflict
		r.Text = "this entry ends a segment already: the next one would be empty"
	case c.Segment == sm.segment:
		// A checkpoint follows this entry, so drop the expired state first.
		m.certificates.dropExpiredTokens()
		m.certificates.dropExpiredChains()
		m.transactions.dropOldTransactions()

		sm.layout = sm.layout.Rotated(sm.segment)
		m.next.endSegmentChain()
		sm.segment++
		sm.rotatedAt = m.next.applied
		e.SegmentRotated = true
	}

	return r
}

// Segment is the number of the active segment of the log, from 1.
func (v *segmentView) Segment() uint64 { return v.segment }
