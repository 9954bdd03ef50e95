package segmentstate

import (
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// Erasure says how far deleted records have been erased from the disks. Erasure works in rounds. Each round covers all
// records that were deleted or had expired when it began (docs/internals/storage.md).
type Erasure struct {
	DeletedMs int64 // the log time of the first deletion since the last round began; 0 if there was none

	// The other fields describe the last round.
	Index   uint64 // the entry that began the round; 0 if there never was a round
	Segment uint64 // the segment that ended with that entry
	AtMs    int64  // the log time of that entry
	SinceMs int64  // the log time of the first deletion that the round covers; 0 if it covers none
	Compact bool   // The round first compacts topics, without pacing.
	Done    bool   // All merges of the round are in the layout.
}

func (e *Erasure) Fields(f *codec.Fields) {
	codec.UintMax(f, &e.DeletedMs, field.TimeMsMax)
	f.Uints(&e.Index, &e.Segment)
	codec.UintMax(f, &e.AtMs, field.TimeMsMax)
	codec.UintMax(f, &e.SinceMs, field.TimeMsMax)
	f.Bool(&e.Compact)
	f.Bool(&e.Done)
}

// Erasure returns how far deleted records have been erased.
func (v *SegmentView) Erasure() Erasure { return v.erasure }

// NoteDeletion records that there is something for the next round to erase.
func (m *Machine) NoteDeletion() {
	m.erasure.DeletedMs = plan.Earliest(m.erasure.DeletedMs, m.now.TimeMs())
}

// BeginErase begins a round, after the current entry has ended a segment.
func (m *Machine) BeginErase(compact bool) {
	last := m.erasure
	round := Erasure{Index: m.now.Applied(), Segment: m.segment - 1, AtMs: m.now.TimeMs(), SinceMs: last.DeletedMs,
		Compact: compact}
	if !last.Done {
		round.SinceMs = plan.Earliest(round.SinceMs, last.SinceMs)
		round.Compact = compact || last.Compact
	}

	m.erasure = round
}

// EndErase says that all merges of the round that began at an entry are in the layout.
type EndErase struct {
	Index uint64
}

func (c *EndErase) Fields(f *codec.Fields) { f.Uints(&c.Index) }

// EndErase applies the command.
func (m *Machine) EndErase(c *EndErase, _ *apply.Effects) apply.Result {
	if c.Index > 0 && c.Index == m.erasure.Index {
		m.erasure.Done = true
	}
	return apply.Result{}
}
