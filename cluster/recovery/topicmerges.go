package recovery

import (
	"cmp"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// topicMerges collects what merges have removed from a topic. The segments of a checkpoint, and the log after it, may
// still have these records. Some of them are aborted, which the state forgets after the merge.
type topicMerges struct {
	name       topic.Name
	start      plan.Layout // of the checkpoint
	generation uint64      // of the last merge that was noted
	removals   map[topic.PartitionID][]plan.Removal
	erasedMs   int64 // Erasure has removed the records that had expired by this log time.
}

// newTopicMerges begins with the merges that a checkpoint remembers, because its node may not have carried them out.
func newTopicMerges(name topic.Name, checkpoint *state.View) *topicMerges {
	m := &topicMerges{name: name, start: checkpoint.Layout(), removals: map[topic.PartitionID][]plan.Removal{}}
	m.note(checkpoint)
	return m
}

// note adds the new merges of a state. Call it after every entry, because a state remembers only the last few.
func (m *topicMerges) note(view *state.View) {
	for _, merge := range view.Layout().Merges {
		if merge.Output.Generation <= m.generation {
			continue
		}

		m.generation = merge.Output.Generation
		m.erasedMs = max(m.erasedMs, merge.EraseMs)
		for _, removal := range merge.Removals {
			if p, _ := view.Partition(removal.Partition); p.Topic == m.name {
				m.removals[p.ID] = append(m.removals[p.ID], removal)
			}
		}
	}
}

// knowsAllOf reports whether all later merges of a segment were noted. They were not if its node had fallen further
// behind than the checkpoint remembers.
func (m *topicMerges) knowsAllOf(id plan.ID) bool {
	isInput := func(merge plan.Merge) bool { return slices.Contains(merge.Inputs, id) }

	return id.Generation > m.start.Generation || slices.Contains(m.start.Segments, id) ||
		slices.ContainsFunc(m.start.Merges, isInput)
}

// removedFrom returns a batch.Remover.NextRemoved for a partition. Unlike those of one merge, the removals may overlap.
func (m *topicMerges) removedFrom(id topic.PartitionID) func(at topic.Offset) topic.Offset {
	byBase := func(a, b plan.Removal) int { return cmp.Compare(a.Base, b.Base) }
	waiting := slices.SortedFunc(slices.Values(m.removals[id]), byBase)
	var begun []*batch.RunCursor

	return func(at topic.Offset) topic.Offset {
		begun = slices.DeleteFunc(begun, func(c *batch.RunCursor) bool { return c.NextIn(at) == math.MaxInt64 })

		next := topic.Offset(math.MaxInt64)
		for _, cursor := range begun {
			next = min(next, cursor.NextIn(at))
		}

		for ; len(waiting) > 0 && waiting[0].Base < next; waiting = waiting[1:] {
			cursor := new(waiting[0].Offsets.From(waiting[0].Base))
			begun = append(begun, cursor)
			next = min(next, cursor.NextIn(at))
		}

		return next
	}
}
