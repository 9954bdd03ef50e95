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

// ReviewQueues calls ReviewQueue for new queues until ctx ends. It runs on the leader, and covers the queues that were
// not reviewed by the request that made them.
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

// ReviewQueue attaches existing groups to a new queue. A group is attached if it matches the queue and one of its users
// has a right on the queue. The state machine cannot decide that, because it does not evaluate the policy.
//
// ReviewQueue returns the index of the last command, or 0 if it has failed. The queue then keeps all its records, and
// the leader tries again.
func (n *Node) ReviewQueue(ctx context.Context, queue topic.Name) (index uint64) {
	n.Authority.CatchUp()
	version := n.Authority.Version()
	view := n.Replica.View()

	// A policy that this node cannot compile denies everything, and so would attach nothing.
	if !view.AwaitsReview(queue) || n.Authority.PolicyError() != nil {
		return 0
	}

	// The last command ends the review, so one is sent even if there are no groups.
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

// entitledGroups returns the groups to attach to a queue: they match it, are not attached yet, and have a user with a
// right on it.
func entitledGroups(p *policy.Policy, view *state.View, queue topic.Name) (list []state.ReviewedGroup) {
	for _, name := range MatchingGroups(p, view, queue) {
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
