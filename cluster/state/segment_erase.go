package state

import (
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// Erasure says how far deleted records have been erased from the disks. Erasure works in rounds. Each round covers all
// records that were deleted or had expired when it began (docs/internals/retention.md).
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

func (e *Erasure) fields(f *codec.Fields) {
	codec.UintMax(f, &e.DeletedMs, timeMsMax)
	f.Uints(&e.Index, &e.Segment)
	codec.UintMax(f, &e.AtMs, timeMsMax)
	codec.UintMax(f, &e.SinceMs, timeMsMax)
	f.Bool(&e.Compact)
	f.Bool(&e.Done)
}

// Erasure returns how far deleted records have been erased.
func (v *segmentView) Erasure() Erasure { return v.erasure }

// noteDeletion records that there is something for the next round to erase.
func (sm *segmentMachine) noteDeletion() {
	sm.erasure.DeletedMs = plan.Earliest(sm.erasure.DeletedMs, sm.m.next.timeMs)
}

// BeginErase begins a round of erasure, and ends the active segment. The new round takes over the work of an unfinished
// one.
type BeginErase struct {
	Compact bool
	By      string // empty if the cluster began the round by itself
}

// CommandBeginErase is the kind of BeginErase. A file of the raft log ends with its entry.
const CommandBeginErase = uint64(kindBeginErase)

func (c *BeginErase) fields(f *codec.Fields) {
	f.Bool(&c.Compact)
	codec.Str(f, &c.By, principalBytesMax)
}

func (sm *segmentMachine) onBeginErase(c *BeginErase, e *Effects) Result {
	// The result does not matter: a rotation is refused only if this entry has ended the segment already.
	sm.onRotateSegment(&RotateSegment{Segment: sm.segment}, e)

	last := sm.erasure
	round := Erasure{Index: sm.m.next.applied, Segment: sm.segment - 1, AtMs: sm.m.next.timeMs, SinceMs: last.DeletedMs,
		Compact: c.Compact}
	if !last.Done {
		round.SinceMs = plan.Earliest(round.SinceMs, last.SinceMs)
		round.Compact = c.Compact || last.Compact
	}

	sm.erasure = round
	return Result{}
}

// EndErase says that all merges of the round that began at an entry are in the layout.
type EndErase struct {
	Index uint64
}

func (c *EndErase) fields(f *codec.Fields) { f.Uints(&c.Index) }

func (sm *segmentMachine) onEndErase(c *EndErase, _ *Effects) Result {
	if c.Index > 0 && c.Index == sm.erasure.Index {
		sm.erasure.Done = true
	}
	return Result{}
}
