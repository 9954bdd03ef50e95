package assignor

import (
	"cmp"
	"maps"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// The names of the assignors, as in a client's group.remote.assignor.
const (
	// Uniform evens out the members' numbers of partitions, and otherwise leaves partitions where they are.
	Uniform = "uniform"

	// Range gives each subscriber consecutive partitions of each topic. If topics have the same subscribers and the
	// same number of partitions, a member gets the same numbers in all of them.
	Range = "range"
)

// Known reports whether an assignor has this name.
func Known(name string) bool { return name == Uniform || name == Range }

// Member is what an assignor needs to know of a member. Assign does not change it.
type Member struct {
	ID         string
	InstanceID string // set for a static member

	// Topics has each subscribed topic once. The topics of all members must come from the same state.View.
	Topics []*topicstate.Topic

	// Owned has the partitions that the member should keep if possible. Those outside Topics are ignored.
	Owned []topic.PartitionID
}

// Assign returns the sorted partitions of each member, in the order of members. Any name but Range means Uniform.
// Memory grows with the number of partitions and the total length of the members' lists, which the caller must limit.
func Assign(name string, members []Member) [][]topic.PartitionID {
	assign := assignUniform
	if name == Range {
		assign = assignRange
	}

	target := assign(members, subscribedTopics(members))
	for _, partitions := range target {
		slices.Sort(partitions)
	}

	return target
}

// subscribedTopic is a topic with the positions of its subscribers in the list of members.
type subscribedTopic struct {
	*topicstate.Topic
	subscribers []int
}

// subscribedTopics returns the members' topics, sorted by name. Subscribers are sorted by instance id first, so a
// static member keeps its place when it restarts with a new id.
func subscribedTopics(members []Member) []*subscribedTopic {
	order := make([]int, len(members))
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(i, j int) int {
		a, b := &members[i], &members[j]
		return cmp.Or(cmp.Compare(a.InstanceID, b.InstanceID), cmp.Compare(a.ID, b.ID))
	})

	topics := map[topic.Incarnation]*subscribedTopic{}
	for _, member := range order {
		for _, t := range members[member].Topics {
			entry := topics[t.Incarnation]
			if entry == nil {
				entry = &subscribedTopic{Topic: t}
				topics[t.Incarnation] = entry
			}
			entry.subscribers = append(entry.subscribers, member)
		}
	}

	return slices.SortedFunc(maps.Values(topics), func(a, b *subscribedTopic) int { return cmp.Compare(a.Name, b.Name) })
}
