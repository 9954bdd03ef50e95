package session

import (
	"context"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/internal/policy"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// reviewEvery is how often the leader looks for queues that await a review.
const reviewEvery = 2 * time.Second

// ReviewQueues reviews new queues until ctx ends. It runs on the leader, for those that no request has reviewed.
func (n *Node) ReviewQueues(ctx context.Context) {
	for range tick.Every(ctx, reviewEvery) {
		for queue := range n.Replica.View().UnreviewedQueues() {
			if ctx.Err() != nil {
				return
			}
			n.ReviewQueue(ctx, queue)
		}
	}
}

// ReviewQueue attaches the matching groups of which a user has a right on a new queue. It returns the index of the last
// command, or 0 if it has failed. The queue then keeps all its records, and the leader tries again.
func (n *Node) ReviewQueue(ctx context.Context, queue topic.Name) (index uint64) {
	n.Authority.CatchUp()
	version := n.Authority.Version()
	view := n.Replica.View()

	// A policy that this node cannot compile denies everything, and so would attach nothing.
	if !view.AwaitsReview(queue) || n.Authority.PolicyError() != nil {
		return 0
	}

	groups := entitledGroups(n.Authority.Policy(), view, queue)
	for {
		count := min(len(groups), state.ReviewedGroupsMax)
		cmd := &state.ReviewQueue{Queue: queue, Seen: view.Applied(), Groups: groups[:count], More: count < len(groups)}
		groups = groups[count:]

		result, index, err := n.Replica.SubmitUnlessRefused(ctx, version, state.Encode(cmd))
		if err != nil {
			return 0
		}

		if fail := apierror.FromResult(&result); fail != nil {
			_, allowed := n.LogLimiter.Allow("", "review of a queue")
			if allowed {
				n.Logger.Warn("a queue deletes nothing, because a group cannot be attached", "topic", queue, "error", fail)
			}
			return 0
		}

		if !cmd.More {
			return index
		}
	}
}

// entitledGroups returns the matching groups that are not attached yet, and of which a user has a right on the queue.
func entitledGroups(p *policy.Policy, view *state.View, queue topic.Name) (list []state.ReviewedGroup) {
	for _, name := range view.MatchingGroups(queue) {
		if view.Attachment(queue, name) != nil {
			continue
		}

		_, isKafka := view.KafkaGroup(name)
		reviewed := state.ReviewedGroup{Group: name}
		for _, user := range view.GroupUsers(name) {
			attaches, consumes := rightOnQueue(p.For(user), queue, isKafka)
			if attaches && !view.IdentityRevoked(user) {
				reviewed.By = user
				reviewed.Subscribers = reviewed.Subscribers || !consumes
			}
		}

		if reviewed.By != "" {
			list = append(list, reviewed)
		}
	}

	return list
}
