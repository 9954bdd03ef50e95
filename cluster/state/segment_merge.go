package state

import (
	"cmp"
	"fmt"
	"math"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// Merge merges or deletes sealed segments. Applying it only changes the layout; each replica then rewrites its segments
// in the background.
type Merge plan.Merge

func (c *Merge) fields(f *codec.Fields) {
	segmentFields(&c.Output, f)
	codec.Packed(f, &c.Inputs, plan.InputsMax, segmentFields)
	codec.Packed(f, &c.Lows, plan.LowsMax, func(l *plan.Low, f *codec.Fields) {
		codec.Uint(f, &l.Partition)
		codec.UintMax(f, &l.Offset, math.MaxInt64)
	})
	f.Bool(&c.Checkpoint)
	codec.Packed(f, (*[]plan.Removal)(&c.Removals), plan.RemovalsMax, removalFields)
	f.Bool(&c.Tombstones)
	codec.UintMax(f, &c.EraseMs, timeMsMax)
}

func segmentFields(id *plan.ID, f *codec.Fields) { f.Uints(&id.First, &id.Last, &id.Generation) }

// onMerge checks a merge against the current state, because the leader planned it from an older one, and then changes
// the layout.
func (sm *segmentMachine) onMerge(c *Merge, e *Effects) Result {
	// A merge drops the records below its low offsets. It must not drop any that the disks still need.
	for _, low := range c.Lows {
		if part := sm.m.parts[low.Partition]; part != nil && low.Offset > part.local() {
			return Result{Status: StatusConflict, Text: fmt.Sprintf("partition %d is readable from offset %d, not %d",
				part.id, part.local(), low.Offset)}
		}
	}

	if c.EraseMs > sm.m.next.timeMs {
		return Result{Status: StatusConflict, Text: "it would erase records that have not expired yet"}
	}

	layout, err := sm.layout.Merged((*plan.Merge)(c))
	if err = cmp.Or(err, sm.checkRemovals(c.Removals)); err != nil {
		return Result{Status: StatusConflict, Text: err.Error()}
	}

	sm.noteUndone(c) // This needs the old layout.
	sm.noteRemovals(c.Removals)

	// The raft log may still have the removed records. Unless the running round of erasure covers these segments,
	// another round is needed.
	round := &sm.erasure
	coveredByRound := !round.Done && c.Output.Last <= round.Segment
	if len(c.Removals) > 0 && !coveredByRound {
		sm.noteDeletion()
	}

	sm.layout = layout
	e.SegmentsMerged = true
	return Result{}
}

// Layout says which sealed segments every replica should have.
func (v *segmentView) Layout() plan.Layout { return v.layout }
