package authz

import (
	"slices"
	"sync/atomic"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// matchesMax is how often a Sync compares a topic with the patterns of one subscription or group. If that takes more,
// it is woken and compares them alone, so that no tenant's patterns delay a revocation.
const matchesMax = 16

// Change is what lies between two calls of Sync. It lets subscriptions and groups sleep through changes that do not
// concern them.
type Change struct {
	Before *state.View // only its Catalog
	After  *state.View

	// All says that everybody must look: the policy has changed, or the cluster version. Before may then be nil. A
	// revocation does not count, because it ends whole connections.
	All bool
}

// SparesGroup reports whether the change leaves a native group as it is.
func (c *Change) SparesGroup(name topic.Name) bool {
	return !c.All && c.After.HasSameGroup(&c.Before.GroupView, name)
}

// SkipTopics is for somebody who follows the topics that match some patterns, and has seen them up to a
// state.View.Generation. If the change concerns none of them, SkipTopics moves that generation past it and returns
// true.
func (c *Change) SkipTopics(generation *atomic.Uint64, patterns int, matches func(topic.Name) bool) bool {
	if c.All || generation.Load() != c.Before.Generation() {
		return false
	}

	changes, known := c.After.TopicsChangedSince(c.Before.Generation())
	concerns := func(change topicstate.TopicChange) bool { return change.Name != "" && matches(change.Name) }
	if !known || len(changes)*patterns > matchesMax || slices.ContainsFunc(changes, concerns) {
		return false
	}

	return generation.CompareAndSwap(c.Before.Generation(), c.After.Generation())
}
