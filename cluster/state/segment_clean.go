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
	RemovedBelow topic.Offset // No record at or after this offset has been removed.
	CleanBelow   topic.Offset // Below this offset, each key has at most one record.
	CleanMs      int64        // the log time when CleanBelow was set; tombstones below it age from then on

	// The state has forgotten the aborted transactions that end at or before ForgottenBelow, because merges have removed
	// their records. A node that has carried out fewer than ForgottenMerges merges still has these records and cannot hide
	// them, so it must not read below that offset.
	ForgottenBelow  topic.Offset
	ForgottenMerges uint64
}

// MergesUndone is the value of Cleaning.ForgottenMerges if the merges that removed aborted records may have been
// undone. No node ever reaches this number of merges, so none reads below Cleaning.ForgottenBelow.
const MergesUndone = math.MaxUint64

// noteUndone handles a merge whose inputs are older than the segments in the layout, because no node has the newer
// ones. Such a merge undoes the merges in between, and can bring back aborted records that the state has forgotten.
func (sm *segmentMachine) noteUndone(c *Merge) {
	oldest := uint64(MergesUndone)
	for _, id := range c.Inputs {
		if slices.ContainsFunc(sm.layout.Segments, func(o plan.ID) bool { return o != id && o.Includes(id) }) {
			oldest = min(oldest, id.Generation)
		}
	}

	if oldest == MergesUndone {
		return
	}

	for _, id := range slices.Sorted(maps.Keys(sm.m.parts)) {
		if part := sm.m.parts[id]; part.cleaning.ForgottenMerges > oldest {
			part.cleaning.ForgottenMerges = MergesUndone
			sm.m.markDirty(part)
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

	// If Aborted is set, the command instead forgets the aborted transactions that end at or before the offsets. Merges
	// must have removed their records.
	Aborted bool
}

// MarkCleanMax is the most partitions of one command.
const MarkCleanMax = 10_000

func (c *MarkClean) fields(f *codec.Fields) {
	codec.Packed(f, &c.Below, MarkCleanMax, (*Position).fields)
	f.Bool(&c.Aborted)
}

func (sm *segmentMachine) onMarkClean(c *MarkClean, _ *Effects) Result {
	m := sm.m
	for _, below := range c.Below {
		part := m.parts[below.Partition]
		if part == nil {
			continue
		}

		if c.Aborted {
			m.transactions.forgetAborted(part, below.Offset)
		} else {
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

// checkRemovals checks that a merge may remove these records. It may remove records from a compacted topic, from a
// queue, from a partition with aborted transactions, and from the schedule if they are no longer scheduled.
func (sm *segmentMachine) checkRemovals(list plan.Removals) error {
	m := sm.m
	for _, r := range list {
		part := m.parts[r.Partition]
		if part == nil {
			continue
		}

		if part.name == scheduleTopic {
			if m.next.schedulesAnyOf(&r) {
				return fmt.Errorf("a record from %d to %d is still scheduled", r.Base, r.End-1)
			}
			continue
		}

		t := m.next.TopicByIncarnation(part.incarnation)
		removable := t.Spec.Compact || t.Spec.Queue || m.next.hasAborted(part.id)
		if r.End > part.next || !removable {
			return fmt.Errorf("topic %s is not compacted, or partition %d ends before offset %d", t.Name, part.index, r.End)
		}
	}
	return nil
}

func (sm *segmentMachine) noteRemovals(list plan.Removals) {
	for _, r := range list {
		if part := sm.m.parts[r.Partition]; part != nil {
			part.cleaning.RemovedBelow = max(part.cleaning.RemovedBelow, r.End)
			sm.m.markDirty(part)
		}
	}
}
