package topicstate

import (
	"slices"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// topicChangesKept is how many of the latest changes a view remembers at least.
const topicChangesKept = 4096

// TopicChange says that partitions were added to a topic, or that it was removed. The zero value stands for a
// generation in which no topic that clients can see has changed.
type TopicChange struct {
	Name        topic.Name
	Incarnation topic.Incarnation
	From, To    uint32 // the indexes [From, To) of the partitions
	Removed     bool
}

// TopicsChangedSince returns one change for each Generation after the given one, the oldest first. The caller must not
// change them. known is false if the view does not remember that far; the caller must then look at all its topics.
//
// Checkpoints do not have the changes, so no command may depend on them.
func (v *TopicView) TopicsChangedSince(generation uint64) (changes []TopicChange, known bool) {
	if generation > v.generation || v.generation-generation > uint64(len(v.topicChanges)) {
		return nil, false
	}
	return v.topicChanges[len(v.topicChanges)-int(v.generation-generation):], true
}

// WithoutTopics returns a view with only the Point and the Generation.
func (v *TopicView) WithoutTopics() TopicView {
	return TopicView{Point: v.Point, generation: v.generation}
}

// PartitionsAdded returns the change that has given a topic its partitions from an index on.
func PartitionsAdded(t *Topic, from uint32) TopicChange {
	return TopicChange{Name: t.Name, Incarnation: t.Incarnation, From: from, To: uint32(len(t.Partitions))}
}

func topicRemoved(t *Topic) TopicChange {
	return TopicChange{Name: t.Name, Incarnation: t.Incarnation, To: uint32(len(t.Partitions)), Removed: true}
}

// NextGeneration raises the Generation, and notes why.
func (m *Machine) NextGeneration(change TopicChange) {
	if IsHidden(change.Name) {
		change = TopicChange{}
	}

	// Earlier views share the array, but none of them reaches its new element.
	changes := m.topicChanges
	if len(changes) == 2*topicChangesKept {
		changes = slices.Clone(changes[topicChangesKept:])
	}

	m.topicChanges = append(changes, change)
	m.generation++
}
