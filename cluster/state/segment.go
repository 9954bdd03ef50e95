package state

import (
	"cmp"
	"fmt"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/segmentstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// RotateSegment ends the active segment of the log after its entry, on every replica. An entry can end only one.
// Segment is the number of the segment to end, so a repeat changes nothing.
type RotateSegment struct {
	Segment uint64
}

func (c *RotateSegment) Fields(f *codec.Fields) {
	codec.Uint(f, &c.Segment)
}

func (m *Machine) onRotateSegment(c *RotateSegment, e *apply.Effects) apply.Result {
	rotated, r := m.segments.Rotate(c.Segment)
	if !rotated {
		return r
	}

	// A checkpoint follows this entry, so drop the expired state first.
	m.certificates.DropExpired()
	m.transactions.DropOldTransactions(m.next.IdentityRevoked)

	m.next.endSegmentChain()
	e.SegmentRotated = true
	return r
}

// BeginErase begins a round of erasure, and ends the active segment. The new round takes over the work of an unfinished
// one.
type BeginErase struct {
	Compact bool
	By      string // empty if the cluster began the round by itself
}

// CommandBeginErase is the kind of BeginErase. A file of the raft log ends with its entry.
const CommandBeginErase = uint64(kindBeginErase)

func (c *BeginErase) Fields(f *codec.Fields) {
	f.Bool(&c.Compact)
	codec.Str(f, &c.By, field.PrincipalBytesMax)
}

func (m *Machine) onBeginErase(c *BeginErase, e *apply.Effects) apply.Result {
	// The result does not matter: a rotation is refused only if this entry has ended the segment already.
	m.onRotateSegment(&RotateSegment{Segment: m.next.Segment()}, e)
	m.segments.BeginErase(c.Compact)
	return apply.Result{}
}

// onMerge checks a merge against the current state, because the leader planned it from an older one, and then changes
// the layout.
func (m *Machine) onMerge(c *segmentstate.Merge, e *apply.Effects) apply.Result {
	// A merge drops the records below its low offsets. It must not drop any that the disks still need.
	for _, low := range c.Lows {
		if part := m.topics.Find(low.Partition); part != nil && low.Offset > part.Local() {
			return apply.Result{Status: apply.StatusConflict,
				Text: fmt.Sprintf("partition %d is readable from offset %d, not %d",
					part.ID(), part.Local(), low.Offset)}
		}
	}

	if c.EraseMs > m.next.TimeMs() {
		return apply.Result{Status: apply.StatusConflict, Text: "it would erase records that have not expired yet"}
	}

	layout, err := m.next.Layout().Merged((*plan.Merge)(c))
	if err = cmp.Or(err, m.checkRemovals(c.Removals)); err != nil {
		return apply.Result{Status: apply.StatusConflict, Text: err.Error()}
	}

	if merges, undoes := m.next.MergesKeptBy(c); undoes {
		m.topics.NoteUndone(merges)
	}
	for _, r := range c.Removals {
		if part := m.topics.Find(r.Partition); part != nil {
			m.topics.NoteRemoved(part, r.End)
		}
	}

	m.segments.NoteMerge(c, layout)
	e.SegmentsMerged = true
	return apply.Result{}
}

// checkRemovals checks that a merge may remove these records. It may remove records from a compacted topic, from a
// queue, from a partition with aborted transactions, and from the schedule if they are no longer scheduled.
func (m *Machine) checkRemovals(list plan.Removals) error {
	for _, r := range list {
		part := m.topics.Find(r.Partition)
		if part == nil {
			continue
		}

		if part.Topic() == topicstate.ScheduleTopic {
			if m.next.SchedulesAnyOf(&r) {
				return fmt.Errorf("a record from %d to %d is still scheduled", r.Base, r.End-1)
			}
			continue
		}

		t := m.next.TopicByIncarnation(part.Incarnation())
		removable := t.Spec.Compact || t.Spec.Queue || m.next.HasAborted(part.ID())
		if r.End > part.Next() || !removable {
			return fmt.Errorf("topic %s is not compacted, or partition %d ends before offset %d", t.Name, part.Index(), r.End)
		}
	}
	return nil
}

// MarkClean sets Cleaning.CleanBelow of partitions. Partitions that do not exist are skipped.
type MarkClean struct {
	Below []topic.Position

	// If Aborted is set, the command instead forgets the aborted transactions that end at or before the offsets. Merges
	// must have removed their records.
	Aborted bool
}

// MarkCleanMax is the most partitions of one command.
const MarkCleanMax = 10_000

func (c *MarkClean) Fields(f *codec.Fields) {
	codec.Packed(f, &c.Below, MarkCleanMax, field.Position)
	f.Bool(&c.Aborted)
}

func (m *Machine) onMarkClean(c *MarkClean, _ *apply.Effects) apply.Result {
	for _, below := range c.Below {
		part := m.topics.Find(below.Partition)
		switch {
		case part == nil:
		case !c.Aborted:
			m.topics.NoteClean(part, below.Offset)
		default:
			if end := m.transactions.ForgetAborted(part.ID(), below.Offset); end > 0 {
				m.topics.NoteForgotten(part, end, m.next.Layout().Generation)
			}
		}
	}

	return apply.Result{}
}
