package session

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// reviewEvery is how often the leader looks for queues that await a review.
const reviewEvery = 2 * time.Second

// ReviewQueues calls ReviewQueue for new queues until ctx ends. It runs on the leader, and covers the queues that were
// not reviewed by the request that made them.
//
// Each creator's queues have their own goroutine, because an identity can make the reviews of its queues slow.
func (n *Node) ReviewQueues(ctx context.Context) {
	var reviewing sync.Map // The keys are the creators whose goroutine is running.
	var work sync.WaitGroup
	defer work.Wait()

	for range tick.Aligned(ctx, reviewEvery) {
		for creator, queues := range unreviewedByCreator(n.Replica.View()) {
			_, busy := reviewing.LoadOrStore(creator, nil)
			if busy {
				continue
			}

			work.Go(func() {
				defer reviewing.Delete(creator)
				for _, queue := range queues {
					n.ReviewQueue(ctx, n.Accounts.account(creator), queue)
				}
			})
		}
	}
}

func unreviewedByCreator(view *state.View) map[identity.Principal][]topic.Name {
	queues := map[identity.Principal][]topic.Name{}
	for name := range view.UnreviewedQueues() {
		var creator identity.Principal
		if t, ok := view.Topic(name); ok {
			creator = identity.Principal(t.CreatedBy)
		}
		queues[creator] = append(queues[creator], name)
	}

	return queues
}

// ReviewQueue attaches existing groups to a new queue. A group is attached if it matches the queue and one of its users
// has a right on the queue. The state machine cannot decide that, because it does not evaluate the policy.
//
// ReviewQueue returns the index of the last command, or 0 if it has failed. The queue then keeps all its records, and
// the leader tries again. It waits for the account's lock Matching.
func (n *Node) ReviewQueue(ctx context.Context, account *Account, queue topic.Name) (index uint64) {
	if ctx.Err() != nil || !n.Replica.View().AwaitsReview(queue) {
		return 0
	}

	if err := account.Matching.Acquire(ctx, 1); err != nil {
		return 0
	}
	unlock := sync.OnceFunc(func() { account.Matching.Release(1) })
	defer unlock()

	n.Authority.CatchUp()
	version := n.Authority.Version()
	view := n.Replica.View()

	// A policy that this node cannot compile denies everything, and so would attach nothing.
	if !view.AwaitsReview(queue) || n.Authority.PolicyError() != nil {
		return 0
	}

	groups := entitledGroups(n.Authority.Policy(), view, queue)
	unlock() // The identity's other requests need not wait for the log.

	// The last command ends the review, so one is sent even if there are no groups.
	for {
		count := min(len(groups), groupstate.ReviewedGroupsMax)
		cmd := &groupstate.ReviewQueue{Queue: queue, Seen: view.Applied(), Groups: groups[:count], More: count < len(groups)}
		groups = groups[count:]

		result, index, err := n.Replica.SubmitUnlessRefused(ctx, version, state.Encode(cmd))
		if err != nil {
			return 0
		}

		if fail := apierror.FromResult(&result); fail != nil {
			_, allowed := n.LogLimiter.Allow("", "review of a queue")
			if allowed {
				n.Logger.Warn("a queue deletes nothing, because a group cannot be attached to it; the node tries again; if this "+
					"repeats, fix what the error names",
					"topic", queue, "error", fail)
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
func entitledGroups(p *policy.Policy, view *state.View, queue topic.Name) (list []groupstate.ReviewedGroup) {
	t, _ := view.Topic(queue)
	groups := slices.DeleteFunc(view.MatchingGroups(queue), func(name topic.Name) bool {
		return !chosenWithRight(p, view, name, t)
	})

	// An expression matches only the topics that its own member may read.
	groups = append(groups, regexGroups(p, view, queue)...)
	slices.Sort(groups)

	for _, name := range slices.Compact(groups) {
		if view.Attachment(queue, name) != nil {
			continue
		}

		_, isKafka := view.KafkaGroup(name)
		reviewed := groupstate.ReviewedGroup{Group: name, Subscribers: isKafka}
		for _, user := range view.GroupUsers(name) {
			attaches, consumes := rightOnQueue(p.For(user), queue, isKafka)
			if attaches && !view.IdentityRevoked(user) {
				reviewed.By = user
				reviewed.Subscribers = reviewed.Subscribers && !consumes
				reviewed.Lasting = reviewed.Lasting || isKafka && consumes
			}
		}

		if reviewed.By != "" {
			list = append(list, reviewed)
		}
	}

	return list
}
