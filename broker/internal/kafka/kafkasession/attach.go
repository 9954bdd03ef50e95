package kafkasession

import (
	"iter"
	"maps"
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// attach attaches the group to the queues among the topics, so that they keep their records for it. It skips queues on
// which the caller has no right. asMember is false if the caller acts from outside the group.
func (g *Group) attach(topics iter.Seq[topic.Name], asMember bool) *apierror.Error {
	c := g.caller
	view := c.Node.Replica.View()

	found := map[topic.Name]bool{}
	for name := range topics {
		if t, ok := view.Topic(name); ok && t.Spec.Queue {
			found[name] = true
		}
	}
	queues := view.QueuesAmong(slices.Sorted(maps.Keys(found)))

	cmd := &groupstate.AttachGroup{Group: g.name, By: string(c.Peer.Principal),
		Rights: c.QueueRightsAmong(view, queues, true)}

	// A manager who moves a group from outside must not lock out its subscribers.
	for i, right := range cmd.Rights.Queues {
		queue := view.TopicByIncarnation(right.Queue)
		cmd.Rights.Queues[i].KeepsSubscribers = !asMember && session.Managing.Decide(c.Subject(), queue.Name).Allow
	}

	// This runs for every commit, and the group is nearly always attached already.
	if !cmd.Changes(&view.GroupView) {
		return nil
	}

	r, _, fail := c.DoWithSameRights(g.version, state.Encode(cmd))
	if r.Created {
		g.auditCreation()
	}

	return fail
}

// topicsOf yields the topic of each offset.
func (g *Group) topicsOf(offsets []groupstate.CommittedOffset) iter.Seq[topic.Name] {
	return func(yield func(topic.Name) bool) {
		view := g.caller.Node.Replica.View()
		for _, o := range offsets {
			if p, ok := view.Partition(o.Partition); ok && !yield(p.Topic) {
				return
			}
		}
	}
}

// AttachGroup attaches a Kafka group to the queues of some offsets. Call it before a reset of the group, so that the
// caller's rights count as they do in a commit.
func AttachGroup(c *session.Caller, auth cluster.AuthVersion, name topic.Name,
	to []groupstate.CommittedOffset) *apierror.Error {
	g := &Group{caller: c, name: name, version: auth, catchUp: catchUpOnce(c)}
	return g.attach(g.topicsOf(to), false)
}
