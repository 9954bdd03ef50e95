package topicrestore

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const (
	// recentRemovalAge is how long before a topic a group may have been removed, and still be named.
	recentRemovalAge = time.Hour

	// recentRemovalsShown limits the names in that warning.
	recentRemovalsShown = 20
)

// prunedGroups returns the groups whose first removal after that of the topic was a prune, by the identity that
// removed the topic. Any tenant can make a group match the topic, and the importer would become its creator.
func (r *restore) prunedGroups() (names []topic.Name) {
	removed := map[string]bool{}
	for _, c := range r.laterGroupRemovals {
		if c.Action == state.ActionPruneGroup && c.By == r.result.RemovedBy && !removed[c.Target] {
			names = append(names, topic.Name(c.Target))
		}
		removed[c.Target] = true
	}

	return names
}

// exportedTopic returns the topic whose positions are staged. It is no queue if workers had left it, because people
// take a queue from its groups just before they remove it. Their jobs would have no attachment to keep them.
func (r *restore) exportedTopic() *topicstate.Topic {
	t := *r.source.Topic
	t.Spec.Queue = t.Spec.Queue && !r.workersHadLeft()

	return &t
}

// workersHadLeft reports whether a group had left the queue, although one of its users had the right to empty it. A
// cursor alone proves nothing, since any tenant can get one with a wildcard.
func (r *restore) workersHadLeft() bool {
	view := r.source.View
	queue := r.source.Topic
	groups := view.GroupsThatLeft(queue)

	rules, err := policy.Compile(view.Policy().Document, view.Policy().Version)
	if err != nil {
		return len(groups) > 0 // In doubt, the jobs are kept.
	}

	for _, group := range groups {
		for _, user := range view.GroupUsers(group) {
			subject := rules.For(user)
			if subject.Decide(policy.Consume, queue.Name).Allow || subject.Decide(policy.Manage, queue.Name).Allow {
				return true
			}
		}
	}

	return false
}

// resumingGroups returns the placed groups without those that had left the queue, and warns of these.
func (r *restore) resumingGroups(placed []string) (names []string) {
	left := r.source.View.GroupsThatLeft(r.source.Topic)
	for _, name := range placed {
		if _, hadLeft := slices.BinarySearch(left, topic.Name(name)); hadLeft && r.source.Topic.Spec.Queue {
			r.warnf("group %s had left the queue before the queue was removed, and is not attached again: the restored queue "+
				"keeps no records for it", name)
		} else {
			names = append(names, name)
		}
	}

	return names
}

// removedDeadLetterTopics returns the last state of each dead-letter topic that was removed before its queue. Only that
// state says which jobs were still dead.
func (r *restore) removedDeadLetterTopics(ctx context.Context) (map[topic.Name]*groupstate.GroupView, error) {
	source := r.source
	views := map[topic.Name]*groupstate.GroupView{}

	for g := range source.View.Groups("") {
		name := g.Spec.DeadLetterTopic()
		_, existed := source.View.Topic(name)
		_, searched := views[name]
		if name == "" || existed || searched || !source.Topic.Spec.Queue || !g.Spec.Matches(source.Topic.Name) {
			continue
		}

		view, err := r.lastStateWith(ctx, name)
		if err != nil {
			return nil, err
		}
		views[name] = view
	}

	return views, nil
}

// lastStateWith returns the last state before the source in which a topic existed, or nil if the archive has none.
func (r *restore) lastStateWith(ctx context.Context, name topic.Name) (*groupstate.GroupView, error) {
	catalog, err := r.Archive(ctx)
	if err != nil {
		return nil, err
	}

	archived, err := recovery.OpenTopicArchive(ctx, catalog, name, r.TrustRevoked)
	if err != nil {
		return nil, err
	}

	history, err := archived.History(ctx, 0)
	if err != nil {
		return nil, err
	}

	for _, removal := range slices.Backward(history.Removals) {
		if removal.Index > r.source.Index || removal.Err != nil {
			continue
		}

		before, err := archived.BeforeRemoval(ctx, removal)
		if err != nil {
			return nil, err
		}
		return &before.View.GroupView, nil
	}

	return nil, nil
}

// warnOfRemovedGroups names the groups that were removed shortly before the topic, the latest first. The state has
// forgotten them, so it does not say which topics they had.
func (r *restore) warnOfRemovedGroups() {
	var names []string
	for _, c := range slices.Backward(r.history.GroupRemovals) {
		isRecent := c.Index <= r.source.Index && r.result.Time.Sub(c.Time) <= recentRemovalAge
		_, existed := r.source.View.GroupCreator(topic.Name(c.Target))
		hasExpired := c.By == ""
		if !isRecent || existed || hasExpired || slices.Contains(names, c.Target) {
			continue
		}

		if len(names) == recentRemovalsShown {
			names = append(names, "and more, which 'archive ls' lists")
			break
		}
		names = append(names, c.Target)
	}

	if len(names) > 0 {
		r.warnf("groups that were removed in the hour before the topic are not restored: %s; if one of them consumed the "+
			"topic, create it again and set its position with 'waxwing group reset', or it repeats or skips records",
			strings.Join(names, ", "))
	}
}

// warnOfPlacedGroup says what a native group lacks, although it gets its positions back.
func (r *restore) warnOfPlacedGroup(ctx context.Context, former *groupstate.Group) {
	// Other errors, such as a missing right, cost only a warning.
	now, err := r.client.Groups().Get(ctx, string(former.Name))
	isRevived := errors.Is(err, client.ErrNotFound)
	isNew := err == nil && now.Created.UnixMilli() != former.CreatedMs

	hasOtherTopics := false
	r.source.View.TopicsOf(&former.Spec, func(t *topicstate.Topic) bool {
		hasOtherTopics = t.Name != r.source.Topic.Name
		return !hasOtherTopics
	})
	if isRevived && hasOtherTopics {
		r.warnf("group %s is restored with its old positions in its other topics, too, so it may repeat records there; "+
			"records that those topics have deleted since then are not restored, and 'group show' counts "+
			"them as lost", former.Name)
	}

	deadLetters := former.Spec.DeadLetter
	if deadLetters != "" && isNew {
		r.warnf("group %s was created again, so it will not list its dead letters in %s; to get them back, remove the "+
			"group first", former.Name, deadLetters)
	}
	if deadLetters != "" && deadLetters != r.name {
		if _, err := r.client.Topics().Get(ctx, deadLetters); errors.Is(err, client.ErrNotFound) {
			r.warnf("the dead-letter topic %s of group %s is gone, too; restore that first", deadLetters, former.Name)
		}
	}
}
