package topicstate

import (
	"maps"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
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

func (c *Cleaning) Fields(f *codec.Fields) {
	codec.UintMax(f, &c.RemovedBelow, math.MaxInt64)
	codec.UintMax(f, &c.CleanBelow, math.MaxInt64)
	codec.UintMax(f, &c.CleanMs, field.TimeMsMax)
	codec.UintMax(f, &c.ForgottenBelow, math.MaxInt64)
	codec.Uint(f, &c.ForgottenMerges)
}

// NoteRemoved notes that records below an offset have been removed from a partition.
func (m *Machine) NoteRemoved(part *LivePartition, below topic.Offset) {
	part.cleaning.RemovedBelow = max(part.cleaning.RemovedBelow, below)
	m.markDirty(part)
}

// NoteClean notes that a partition is compacted below an offset.
func (m *Machine) NoteClean(part *LivePartition, below topic.Offset) {
	part.cleaning.CleanBelow = min(below, part.next)
	part.cleaning.CleanMs = m.TimeMs()
	m.markDirty(part)
}

// NoteForgotten notes that aborted transactions up to an offset are forgotten, after so many merges.
func (m *Machine) NoteForgotten(part *LivePartition, below topic.Offset, merges uint64) {
	// MergesUndone must stay until the disks no longer need the offsets that it protects.
	c := &part.cleaning
	if c.ForgottenMerges != MergesUndone || part.Local() >= c.ForgottenBelow {
		c.ForgottenMerges = merges
	}
	c.ForgottenBelow = max(c.ForgottenBelow, below)
	m.markDirty(part)
}

// NoteUndone notes that all but so many merges are undone. That can bring back aborted records which are forgotten.
func (m *Machine) NoteUndone(merges uint64) {
	for _, id := range slices.Sorted(maps.Keys(m.byID)) {
		if part := m.byID[id]; part.cleaning.ForgottenMerges > merges {
			part.cleaning.ForgottenMerges = MergesUndone
			m.markDirty(part)
		}
	}
}
