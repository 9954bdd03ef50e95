package state

import (
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// Cleaning says how far a partition of a compacted topic has been compacted.
type Cleaning struct {
	RemovedBelow topic.Offset // no record from here on has been removed
	CleanBelow   topic.Offset // below it, each key has at most one record
	CleanMs      int64        // since this log time; the age of the tombstones below CleanBelow counts from it

	// The state has forgotten the aborted transactions that end up to ForgottenBelow. Their records are gone from the
	// segments of a node that has carried out the first ForgottenMerges merges. Other nodes must not read below it.
	ForgottenBelow  topic.Offset
	ForgottenMerges uint64
}

// MergesUndone is Cleaning.ForgottenMerges if these merges may have been undone. No node reaches it.
const MergesUndone = math.MaxUint64

// noteUndone handles a merge that takes older segments than the layout has, because no node has the newer ones.
func (m *Machine) noteUndone(c *Merge) {
	oldest := uint64(MergesUndone)
	for _, id := range c.Inputs {
		if slices.ContainsFunc(m.next.layout.Segments, func(o plan.ID) bool { return o != id && o.Includes(id) }) {
			oldest = min(oldest, id.Generation)
		}
	}

	if oldest == MergesUndone {
		return
	}

	for _, id := range slices.Sorted(maps.Keys(m.parts)) {
		if part := m.parts[id]; part.cleaning.ForgottenMerges > oldest {
			part.cleaning.ForgottenMerges = MergesUndone
			m.markDirty(part)
		}
	}
}

func (c *Cleaning) fields(f *codec.Fields) {
	codec.UintMax(f, &c.RemovedBelow, math.MaxInt64)
	codec.UintMax(f, &c.CleanBelow, math.MaxInt64)
	codec.UintMax(f, &c.CleanMs, timeMsMax)
	codec.UintMax(f, &c.ForgottenBelow, math.MaxInt64)
	codec.Uint(f, &c.ForgottenMerges)
}

// MarkClean sets Cleaning.CleanBelow of partitions. Partitions that do not exist are skipped.
type MarkClean struct {
	Below []Position
	// Aborted makes it forget the aborted transactions that end up to the offsets instead. Merges must have removed
	// their records.
	Aborted bool
}

// MarkCleanMax is the most partitions of one command.
const MarkCleanMax = 10_000

func (c *MarkClean) fields(f *codec.Fields) {
	codec.Packed(f, &c.Below, MarkCleanMax, (*Position).fields)
	f.Bool(&c.Aborted)
}

func (m *Machine) onMarkClean(c *MarkClean, _ *Effects) Result {
	for _, below := range c.Below {
		if part := m.parts[below.Partition]; part != nil && c.Aborted {
			m.forgetAborted(part, below.Offset)
		} else if part != nil {
			part.cleaning.CleanBelow = min(below.Offset, part.next)
			part.cleaning.CleanMs = m.next.timeMs
			m.markDirty(part)
		}
	}
	return Result{}
}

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

// checkRemovals refuses to remove records of a topic that is neither compacted nor a queue and has no aborted ones, and
// scheduled ones.
func (m *Machine) checkRemovals(list plan.Removals) error {
	for _, r := range list {
		part := m.parts[r.Partition]
		if part == nil {
			continue
		}

		if part.name == scheduleTopic {
			if m.next.schedulesAnyOf(&r) {
				return fmt.Errorf("a record from %d to %d is still scheduled", r.Base, r.End-1)
			}
		} else if t, _ := m.next.Topic(part.name); r.End > part.next ||
			!t.Spec.Compact && !t.Spec.Queue && !m.next.hasAborted(part.id) {
			return fmt.Errorf("topic %s is not compacted, or partition %d ends before offset %d", t.Name, part.index, r.End)
		}
	}
	return nil
}

func (m *Machine) noteRemovals(list plan.Removals) {
	for _, r := range list {
		if part := m.parts[r.Partition]; part != nil {
			part.cleaning.RemovedBelow = max(part.cleaning.RemovedBelow, r.End)
			m.markDirty(part)
		}
	}
}
