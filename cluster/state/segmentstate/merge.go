package segmentstate

import (
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// Merge merges or deletes sealed segments. Applying it only changes the layout; each replica then rewrites its segments
// in the background.
type Merge plan.Merge

func (c *Merge) Fields(f *codec.Fields) {
	segmentFields(&c.Output, f)
	codec.Packed(f, &c.Inputs, plan.InputsMax, segmentFields)
	codec.Packed(f, &c.Lows, plan.LowsMax, func(l *plan.Low, f *codec.Fields) {
		codec.Uint(f, &l.Partition)
		codec.UintMax(f, &l.Offset, math.MaxInt64)
	})
	f.Bool(&c.Checkpoint)
	codec.Packed(f, (*[]plan.Removal)(&c.Removals), plan.RemovalsMax, removalFields)
	f.Bool(&c.Tombstones)
	codec.UintMax(f, &c.EraseMs, field.TimeMsMax)
}

func segmentFields(id *plan.ID, f *codec.Fields) { f.Uints(&id.First, &id.Last, &id.Generation) }

// Layout says which sealed segments every replica should have.
func (v *SegmentView) Layout() plan.Layout { return v.layout }

func removalFields(r *plan.Removal, f *codec.Fields) {
	codec.Uint(f, &r.Partition)
	codec.UintMax(f, &r.Base, math.MaxInt64)
	codec.UintMax(f, &r.End, math.MaxInt64)
	offsets := []byte(r.Offsets)
	f.BinInPlace(&offsets, plan.RemovalBytesMax)
	if f.Reading() {
		r.Offsets = batch.Runs(offsets)
	}
}

// MergesKeptBy reports whether the inputs of a merge are older than the segments in the layout, because no node has the
// newer ones. Such a merge undoes all but the returned number of merges.
func (v *SegmentView) MergesKeptBy(c *Merge) (merges uint64, undoes bool) {
	merges = math.MaxUint64
	for _, id := range c.Inputs {
		if slices.ContainsFunc(v.layout.Segments, func(o plan.ID) bool { return o != id && o.Includes(id) }) {
			merges = min(merges, id.Generation)
		}
	}
	return merges, merges != math.MaxUint64
}

// NoteMerge stores the layout that a merge has made.
func (m *Machine) NoteMerge(c *Merge, layout plan.Layout) {
	// The raft log may still have the removed records. Unless the running round of erasure covers these segments,
	// another round is needed.
	round := &m.erasure
	coveredByRound := !round.Done && c.Output.Last <= round.Segment
	if len(c.Removals) > 0 && !coveredByRound {
		m.NoteDeletion()
	}

	m.layout = layout
}
