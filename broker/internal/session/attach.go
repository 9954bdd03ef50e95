package session

import (
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/group"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// rightOnQueue reports whether a subject may attach a group to a queue, and whether it may also empty the queue.
func rightOnQueue(subject *policy.Subject, queue topic.Name, isKafka bool) (attaches, consumes bool) {
	consumes = EmptyingQueue.Decide(subject, queue).Allow
	holds := isKafka && HoldingQueue.Decide(subject, queue).Allow

	return consumes || holds, consumes
}

// chosenWithRight reports whether the identities that have made a group use a queue allow attaching it. Otherwise
// whoever may alter or join a group could borrow the rights of its other users.
func chosenWithRight(p *policy.Policy, view *state.View, group topic.Name, queue *topicstate.Topic) bool {
	_, isKafka := view.KafkaGroup(group)
	choosers, anyUser := view.Choosers(group, queue)

	return anyUser || anyMayAttach(p, view, choosers, queue.Name, isKafka)
}

func anyMayAttach(p *policy.Policy, view *state.View, identities []string, queue topic.Name, isKafka bool) bool {
	return slices.ContainsFunc(identities, func(who string) bool {
		attaches, _ := rightOnQueue(p.For(who), queue, isKafka)
		return attaches && !view.IdentityRevoked(who)
	})
}

// QueueRights lists the queues to which the caller may attach a native group with the settings spec. named has the
// topics that the caller's own request names. It is nil if the caller joins the group.
func (c *Caller) QueueRights(view *state.View, group topic.Name, spec,
	named *protocol.GroupSpec) groupstate.QueueRights {
	p := c.Node.Authority.Policy()

	var used, queues []*topicstate.Topic
	c.Search(func() { used = view.QueuesOf(spec) })

	for _, queue := range used {
		switch {
		case named != nil && groupstate.UsesTopic(named, queue.Name):
		case !chosenWithRight(p, view, group, queue):
			continue
		case named == nil || slices.Contains(groupstate.PatternsOf(spec), string(queue.Name)):
		case !anyMayAttach(p, view, view.GroupUsers(group), queue.Name, false):
			continue // An admin who tunes a tenant's group does not lend any rights to its wildcards.
		}
		queues = append(queues, queue)
	}

	return c.QueueRightsAmong(view, queues, false)
}

// QueueRightsAmong lists those of the queues to which the caller may attach a native group, or a Kafka group.
func (c *Caller) QueueRightsAmong(view *state.View, queues []*topicstate.Topic, isKafka bool) groupstate.QueueRights {
	subject := c.Subject()
	rights := groupstate.QueueRights{Seen: view.Applied()}

	for _, queue := range queues {
		if attaches, consumes := rightOnQueue(subject, queue.Name, isKafka); attaches {
			rights.Queues = append(rights.Queues, groupstate.QueueRight{Queue: queue.Incarnation, Consumes: consumes})
		}
	}

	return rights
}

// RequireOnQueue checks that the caller may make a group give up records of a topic, as a reset or a commit does. That
// needs a right only if the topic is a queue. The error names the queue only if the caller may know it.
func (c *Caller) RequireOnQueue(name, groupName topic.Name) *apierror.Error {
	view := c.Node.Replica.View()
	if t, ok := view.Topic(name); !ok || !t.Spec.Queue {
		return nil
	}

	// Commits by subscribers delete nothing. So the right subscribe is enough to move a Kafka group, unless the group is
	// attached as one of consumers.
	right := EmptyingQueue
	_, isNative := view.Group(groupName)
	attachment := view.Attachment(name, groupName)
	if !isNative && (attachment == nil || c.admitsSubscribers(view, attachment)) {
		right = HoldingQueue
	}

	decision := right.Decide(c.Subject(), name)
	if decision.Allow {
		return nil
	}

	queue := "a queue"
	if MayUse(c.Subject(), name) {
		queue = string(name)
	}

	decision.Reason = "this could make " + queue + " delete records, so it needs consume or manage on that queue"
	return c.Denied(right.Verb, queue, decision)
}

// admitsSubscribers reports whether identities with only the right subscribe may commit in an attached Kafka group.
func (c *Caller) admitsSubscribers(view *state.View, attachment *groupstate.Attachment) bool {
	if !attachment.Subscribers || attachment.By != "" {
		return attachment.Subscribers
	}

	// The upgrade has attached this group without knowing anybody's rights. It may belong to workers that have not
	// returned yet, unless a mere subscriber has created it.
	creator, _ := view.GroupCreator(attachment.Group)
	holds, consumes := rightOnQueue(c.Node.Authority.Policy().For(creator), attachment.Queue, true)
	return holds && !consumes
}

// attach attaches the consumer's group to the queues on which its identity has the right, so that they keep their
// records until the group has settled them. It does so again under each new policy, which may have granted more, and
// when the group gets other topics. Only a limit makes it fail.
func (c *consumer) attach(caller *Caller) *apierror.Error {
	version := caller.Node.Authority.Version()
	view := caller.Node.Replica.View()
	g, fail := group.Current(view, c.group, c.groupID, c.resets)
	if fail != nil {
		return nil // The coordinator ends the members of a group that was reset or removed.
	}

	last := c.attachedSpec
	sameTopics := last != nil && slices.Equal(last.Topics, g.Spec.Topics) && last.DeadLetter == g.Spec.DeadLetter
	if sameTopics && c.attachedUnder == version.Policy {
		return nil
	}

	cmd := &groupstate.AttachGroup{Group: g.Name, ID: g.ID, By: string(caller.Peer.Principal),
		Rights: caller.QueueRights(view, g.Name, &g.Spec, nil)}
	if cmd.Changes(&view.GroupView) {
		_, _, fail = caller.Do(version, state.Encode(cmd))
	}

	switch {
	case fail == nil:
		c.attachedUnder = version.Policy
		c.attachedSpec = &g.Spec
	case fail.Code() == protocol.CodeLimit:
		return fail
	case c.caller != nil:
		// A member must survive errors such as an election, so its loop tries again. A stream that is not open yet has no
		// caller, and needs no signal: its loop calls attach when it starts.
		time.AfterFunc(group.RetryDelay, c.Signal)
	}

	return nil
}

// PassesOnQueue reports whether RequireOnQueue would allow the change of a native group. It logs no denial.
func (a *Access) PassesOnQueue(name topic.Name) bool {
	t, exists := a.caller.Node.Replica.View().Topic(name)
	return !exists || !t.Spec.Queue || EmptyingQueue.Decide(a.caller.Subject(), name).Allow
}
