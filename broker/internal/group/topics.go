package group

import (
	"slices"
	"sync/atomic"

	"github.com/waxwing-mq/waxwing/broker/internal/authz"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// groupTopics follows which topics a group consumes, without looking at those that have not changed.
type groupTopics struct {
	spec       atomic.Pointer[protocol.GroupSpec] // the settings with which names was found; nil before the first update
	generation atomic.Uint64                      // the state.View.Generation up to which names is right

	names []topic.Name // Owned by the coordinator's loop. Sorted.
}

// skip passes over a change if it concerns none of the topics, and reports whether it has.
func (t *groupTopics) skip(change *authz.Change) bool {
	spec := t.spec.Load()
	if spec == nil {
		return false
	}

	// The patterns are loaded again, because they must be no older than the generation that SkipTopics reads.
	matches := func(name topic.Name) bool { return t.spec.Load().Matches(name) }
	return change.SkipTopics(&t.generation, len(spec.Topics), matches)
}

// update catches up with a view, and reports whether the partitions of the group may have changed.
func (t *groupTopics) update(view *state.View, spec *protocol.GroupSpec) (changed bool) {
	generation := t.generation.Load()
	last := t.spec.Load()
	if last != nil && generation >= view.Generation() {
		return false
	}

	// The generation is stored last, so that skip never compares later changes with earlier patterns.
	t.spec.Store(spec)
	defer t.generation.Store(view.Generation())

	changes, known := view.TopicsChangedSince(generation)
	if !known || last == nil || !slices.Equal(last.Topics, spec.Topics) {
		t.names = nil
		view.TopicsOf(spec, func(found *topicstate.Topic) bool {
			t.names = append(t.names, found.Name)
			return true
		})
		return true
	}

	for _, change := range changes {
		if change.Name != "" && spec.Matches(change.Name) {
			t.apply(change)
			changed = true
		}
	}
	return changed
}

func (t *groupTopics) apply(change topicstate.TopicChange) {
	at, listed := slices.BinarySearch(t.names, change.Name)
	if listed && change.Removed {
		t.names = slices.Delete(t.names, at, at+1)
	} else if !listed && !change.Removed {
		t.names = slices.Insert(t.names, at, change.Name)
	}
}

// partitionLists returns the partitions for lease.Table.SetPartitions. Usually each partition is a list of its own. But
// adding partitions to a topic moves keys between them, so a group that orders by key reads all partitions of such a
// topic together.
func (t *groupTopics) partitionLists(view *state.View) (lists [][]topic.PartitionID) {
	byKey := t.spec.Load().Order == protocol.OrderKey
	for _, name := range t.names {
		consumed, exists := view.Topic(name)
		switch {
		case !exists:
		case len(consumed.AddedMs) > 0 && byKey:
			lists = append(lists, consumed.Partitions)
		default:
			lists = slices.AppendSeq(lists, slices.Chunk(consumed.Partitions, 1))
		}
	}
	return lists
}
