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

func (m *Machine) onRotateSegment(c *RotateSegment, e *Effects) Result {
	var r Result
	switch {
	case c.Segment > m.next.segment:
		r.Status = StatusConflict
		r.Text = fmt.Sprintf("segment %d is active, not %d", m.next.segment, c.Segment)
	case c.Segment == m.next.segment && m.rotatedAt == m.next.applied:
		r.Status = StatusConflict
		r.Text = "this entry ends a segment already: the next one would be empty"
	case c.Segment == m.next.segment:
		// A checkpoint follows this entry, so drop the expired state first.
		m.dropExpiredTokens()
		m.dropExpiredLineages()
		m.dropOldTransactions()

		m.next.layout = m.next.layout.Rotated(m.next.segment)
		m.next.endSegmentChain()
		m.next.segment++
		m.rotatedAt = m.next.applied
		e.SegmentRotated = true
	}

	return r
}

// Segment is the number of the active segment of the log, from 1.
func (v *View) Segment() uint64 { return v.segment }
