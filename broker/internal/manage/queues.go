package manage

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// attachmentsShown limits the groups in the description of a queue, and the queues in the description of a group.
const attachmentsShown = 250

// DetachGroup makes a queue stop keeping records for a group.
func DetachGroup(c *session.Caller, auth cluster.AuthVersion,
	m *protocol.TopicDetach) (protocol.Message, *apierror.Error) {
	// The manager of a queue needs no permission on the group, but must not be denied one.
	if d, isDenied := c.Subject().DeniesGroup(topic.Name(m.Group)); isDenied {
		return nil, c.Denied(policy.Manage, m.Group, d)
	}
	if fail := c.After(protocol.AfterLinearizable); fail != nil {
		return nil, fail.WithOutcome(protocol.OutcomeRejected)
	}

	cmd := &groupstate.DetachGroup{Queue: topic.Name(m.Name), Group: topic.Name(m.Group), By: string(c.Peer.Principal)}
	if m.Confirm != "" {
		loss, fail := detachLoss(c, c.Node.Replica.View(), cmd.Queue, cmd.Group)
		if fail != nil {
			return nil, fail
		}
		if fail := loss.extent().checkWithin(m.Confirm, "group "+m.Group); fail != nil {
			return nil, fail
		}
	}

	_, index, fail := c.Do(auth, state.Encode(cmd))
	if fail != nil {
		return nil, fail
	}

	return &protocol.OK{Applied: index}, nil
}

// reviewNow attaches the groups of a topic that has just become a queue, so that the answer can name them.
func reviewNow(c *session.Caller, name topic.Name) {
	index := c.Node.ReviewQueue(c.Context(), c.Account, name)
	_ = c.After(index) // The topic exists in any case, and its description says if the review is still open.
}

// createCommand encodes the creation of a group with the caller's rights on its queues. spec has the defaults filled
// in.
func createCommand(c *session.Caller, cmd *groupstate.CreateGroup, spec *protocol.GroupSpec) []byte {
	rights := c.QueueRights(c.Node.Replica.View(), cmd.Name, spec, spec)
	return state.Encode(&groupstate.CreateAttachedGroup{CreateGroup: *cmd, Rights: rights})
}

// alterCommand is createCommand for a change of settings.
func alterCommand(c *session.Caller, cmd *groupstate.AlterGroup, next *protocol.GroupSpec) []byte {
	rights := c.QueueRights(c.Node.Replica.View(), cmd.Name, next, &cmd.Spec)
	return state.Encode(&groupstate.AlterAttachedGroup{AlterGroup: *cmd, Rights: rights})
}

// hideDeadLetterTopics replaces the state machine's refusal to make a topic a queue, if that could name a dead-letter
// topic which the caller may not see.
func hideDeadLetterTopics(c *session.Caller, m *protocol.TopicAlter, fail *apierror.Error) *apierror.Error {
	name := topic.Name(m.Name)
	view := c.Node.Replica.View()
	t, exists := view.Topic(name)
	if !exists || t.Spec.Queue || !m.Spec.Queue || fail.Code() != protocol.CodeInvalid {
		return fail
	}

	// The state machine checks the settings first, so their refusal names no other topic.
	if _, err := setting.Topic.Alter(&t.Spec, &m.Spec, m.Reset, format.Latest); err != nil {
		return fail
	}

	for g := range view.Groups("") {
		if g.Spec.DeadLetter == "" || session.MayUse(c.Subject(), g.Spec.DeadLetterTopic()) {
			continue
		}

		for id := range view.DeadPartitions(g.ID) {
			if p, _ := view.Partition(id); p.Topic == name {
				return apierror.Invalid("%s cannot become a queue, which may be because of dead letters that you may not "+
					"see; ask an admin to try it", name)
			}
		}
	}

	return fail
}

// requireOnQueues checks the caller's right on each queue that keeps records for a group, if affects selects it.
func requireOnQueues(c *session.Caller, group topic.Name, affects func(queue topic.Name) bool) *apierror.Error {
	for _, queue := range c.Node.Replica.View().CountingQueues(group) {
		if !affects(queue.Name) {
			continue
		}
		if fail := c.RequireOnQueue(queue.Name, group); fail != nil {
			return fail
		}
	}

	return nil
}

// mayRemoveGroup checks the caller's rights on the queues of a group. Without the group, they would delete the records
// that only it still needs.
func mayRemoveGroup(c *session.Caller, name topic.Name) *apierror.Error {
	if fail := c.After(protocol.AfterLinearizable); fail != nil {
		return fail.WithOutcome(protocol.OutcomeRejected)
	}

	return requireOnQueues(c, name, func(topic.Name) bool { return true })
}

// mayAlterGroup checks the caller's rights on the queues that could delete records because of a change. The dead-letter
// topic decides how long the originals of dead letters are kept. Filters need no check, because they never change.
func mayAlterGroup(c *session.Caller, g *groupstate.Group, next *protocol.GroupSpec) *apierror.Error {
	movesDeadLetters := g.Spec.DeadLetter != next.DeadLetter

	return requireOnQueues(c, g.Name, func(queue topic.Name) bool {
		leavesQueue := g.Spec.Matches(queue) && !next.Matches(queue)
		return movesDeadLetters || leavesQueue
	})
}

// mayDeleteDeadLetters checks the caller's rights before a topic is purged, shortened or deleted. If it is a
// dead-letter topic, queues keep the originals of its dead letters, and would delete them too.
func mayDeleteDeadLetters(c *session.Caller, name topic.Name) *apierror.Error {
	return mayDeleteSomeDeadLetters(c, name, everyPosition)
}

func everyPosition(topic.Position) bool { return true }

// mayDeleteSomeDeadLetters is mayDeleteDeadLetters for the records that selects names.
func mayDeleteSomeDeadLetters(c *session.Caller, name topic.Name, selects func(topic.Position) bool) *apierror.Error {
	view := c.Node.Replica.View()
	subject := c.Subject()

	for g := range view.DeadLetterGroups(name) {
		for _, queue := range view.QueuesWithOriginals(g, selects) {
			decision := session.EmptyingQueue.Decide(subject, queue.Name)
			if decision.Allow {
				continue
			}

			shown := "a queue"
			if session.MayUse(subject, queue.Name) {
				shown = string(queue.Name)
			}

			decision.Reason = fmt.Sprintf("topic %s has dead records of %s, so this needs consume or manage on that queue; "+
				"or an admin finds the groups with this dead_letter in 'waxwing group ls -o json', and runs 'waxwing dlq purge "+
				"GROUP' or 'waxwing group rm GROUP'", name, shown)
			return c.Denied(policy.Consume, shown, decision)
		}
	}

	return nil
}

// maySettleDead checks the rights on the queues that keep the dead records of a request. A dead letter may stand for a
// record in any queue of the group, whatever the request claims, and a replay settles it just as a purge does.
func maySettleDead(c *session.Caller, g *groupstate.Group, m *protocol.DeadSettle) *apierror.Error {
	view := c.Node.Replica.View()
	purged := map[topic.Name]bool{}
	settlesDeadLetters := false

	for _, item := range m.Items {
		p, _ := view.Partition(topic.PartitionID(item.ID))
		purged[p.Topic] = m.Op != protocol.DeadReplay && session.MayUse(c.Subject(), p.Topic)
		settlesDeadLetters = settlesDeadLetters || item.DeadLetterID != 0
	}

	return requireOnQueues(c, g.Name, func(queue topic.Name) bool { return settlesDeadLetters || purged[queue] })
}

// unattachedQueues names the queues that a group matches without being attached, as far as the subject may know them.
func unattachedQueues(subject *policy.Subject, view *state.View, group topic.Name) (names []string) {
	for _, queue := range view.MatchingQueues(group) {
		if view.Attachment(queue.Name, group) == nil && session.MayUse(subject, queue.Name) {
			names = append(names, string(queue.Name))
		}
	}

	return names[:min(len(names), attachmentsShown)]
}

// describeQueue adds the groups of a queue to its description, and why it keeps records. Its manager sees all groups.
func describeQueue(c *session.Caller, info *protocol.TopicInfo) {
	view := c.Node.Replica.View()
	subject := c.Subject()
	t := view.TopicByIncarnation(topic.Incarnation(info.Incarnation))
	if t == nil || !t.Spec.Queue {
		return
	}

	queue := view.Queue(t)
	groups := queue.Groups()

	for i, attached := range groups {
		if g, isNative := view.Group(topic.Name(attached.Name)); isNative && !seesWork(subject, g, t.Name) {
			hideWork(view, g, t, &groups[i])
		}
	}

	// The groups that make the queue keep the most records come first, because the list may be cut off.
	slices.SortStableFunc(groups, func(a, b protocol.AttachedGroup) int {
		return cmp.Compare(b.Pending+b.Dead, a.Pending+a.Dead)
	})

	isManager := session.Managing.Decide(subject, t.Name).Allow
	mayKnow := func(group string) bool {
		return isManager || session.DescribingGroup.Decide(subject, topic.Name(group)).Allow
	}

	for _, g := range groups {
		if a := view.Attachment(t.Name, topic.Name(g.Name)); a != nil {
			g.By = a.By
		}
		if mayKnow(g.Name) && len(info.Attached) < attachmentsShown {
			info.Attached = append(info.Attached, g)
		}
	}

	info.Kept = whyKept(subject, view, queue, groups, mayKnow)
	info.Finished = finishedJobs(c.Node.Store.Local, view, queue)
}

// whyKept explains why a queue keeps records. Each reason begins with how many records it applies to. Only the group
// with the most is named, and only if mayKnow allows it.
func whyKept(subject *policy.Subject, view *state.View, queue *groupstate.Queue, groups []protocol.AttachedGroup,
	mayKnow func(group string) bool) (reasons []string) {
	switch {
	case view.AwaitsReview(queue.Name):
		return []string{"all records, until the existing groups are attached; if this lasts, see the leader's log"}
	case len(groups) == 0:
		return []string{"all records, because no group is attached"}
	case !slices.ContainsFunc(groups, func(g protocol.AttachedGroup) bool { return g.Empties }):
		return []string{"all records, until a group without filters consumes them with the permission consume"}
	}

	// names returns how a sentence and a command call a group.
	names := func(g protocol.AttachedGroup) (inText, inCommand string) {
		if mayKnow(g.Name) {
			return "group " + g.Name, g.Name
		}
		return "a group that you may not see", "GROUP"
	}

	// A group that puts its dead letters here does not consume them, so it keeps them for another reason.
	var slowest, source, mostDead protocol.AttachedGroup
	for _, attached := range groups {
		g, isNative := view.Group(topic.Name(attached.Name))
		isSource := isNative && g.Spec.DeadLetterTopic() == queue.Name

		if isSource && attached.Pending > source.Pending {
			source = attached
		}
		if !isSource && attached.Pending > slowest.Pending {
			slowest = attached
		}
		if attached.Dead > mostDead.Dead {
			mostDead = attached
		}
	}

	if slowest.Pending > 0 {
		group, _ := names(slowest)
		reasons = append(reasons, fmt.Sprintf("%d that %s has not settled", slowest.Pending, group))
	}

	const untilSettled = "until replayed or purged, even if another group has acknowledged them; to give them up, run: " +
		"waxwing dlq purge"

	if mostDead.Dead > 0 {
		group, argument := names(mostDead)
		reasons = append(reasons, fmt.Sprintf("%d dead in %s, %s %s", mostDead.Dead, group, untilSettled, argument))
	}

	if source.Pending > 0 {
		group, argument := names(source)

		// The other records are the dead letters of other groups, or were published here.
		deadLetters := source.Pending
		g, _ := view.Group(topic.Name(source.Name))
		if dead := countDead(subject, view, g); dead.Complete && mayKnow(source.Name) {
			deadLetters = min(deadLetters, dead.All)
		}

		if deadLetters > 0 {
			reasons = append(reasons,
				fmt.Sprintf("%d as dead letters of %s, %s %s", deadLetters, group, untilSettled, argument))
		}
		if others := source.Pending - deadLetters; others > 0 {
			reasons = append(reasons, fmt.Sprintf("%d that %s never settles, because they are in its dead-letter topic but "+
				"not its own; when no group needs any record here, run: waxwing topic purge %s", others, group, queue.Name))
		}
	}

	if count := queue.Unconsumed(); count > 0 {
		reasons = append(reasons,
			fmt.Sprintf("%d that no native group covers, and that no Kafka client with consume has committed", count))
	}

	return reasons
}
