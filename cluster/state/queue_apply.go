package state

import (
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// attachPlan is what a command will attach if the limits allow it.
type attachPlan struct {
	group   topic.Name
	spec    *GroupSpec    // nil for a Kafka group
	by      string        // the identity that sent the command
	seen    uint64        // QueueRights.Seen of the command
	changed []*Attachment // the attachments to add or replace
	bytes   int           // how much the state will grow

	// onlyTunes says that the command alters a group without naming a topic. Its author does not become a user.
	onlyTunes bool
}

// planAttach works out the attachments that an identity's rights add or change. spec is nil for a Kafka group. An
// attachment makes a queue keep its records for a group. Nothing changes until the plan is applied.
func (v *View) planAttach(group topic.Name, spec *GroupSpec, by string, rights *QueueRights) *attachPlan {
	plan := &attachPlan{group: group, spec: spec, by: by, seen: rights.Seen}
	isKafka := spec == nil

	uses := func(topic.Name) bool { return true }
	if !isKafka {
		uses = usesTopics(spec)
	}

	for _, right := range rights.Queues {
		// The proposer made the list from an older state, so the queue or the group may have changed since.
		queue := v.TopicByIncarnation(right.Queue)
		if queue == nil || !queue.Spec.Queue || !uses(queue.Name) {
			continue
		}

		next := Attachment{Queue: queue.Name, Group: group, By: by, Subscribers: !right.Consumes}
		old := v.Attachment(queue.Name, group)
		if old != nil {
			next = *old
		}

		// Once a consumer uses the group, mere subscribers must not commit in it: they could skip its jobs.
		if right.Consumes && !right.KeepsSubscribers {
			next.Subscribers = false
		}

		// Only Kafka groups keep a list of consumers, because they also admit subscribers. The list follows the
		// identity's current right, in both directions.
		rightChanged := isKafka && next.HasConsumer(by) != right.Consumes
		switch {
		case rightChanged && right.Consumes:
			next.consumers = withNewest(next.consumers, HolderOf(by))
		case rightChanged:
			at := slices.Index(next.consumers, HolderOf(by))
			next.consumers = slices.Concat(next.consumers[:at], next.consumers[at+1:])
		case old != nil && old.Subscribers == next.Subscribers:
			continue // The attachment stays as it is.
		}

		plan.changed = append(plan.changed, &next)
		plan.bytes += next.bytes() - old.bytes()
	}

	return plan
}

// withNewest returns a copy of a list with item appended. It drops the oldest items beyond GroupUsersMax.
func withNewest[T any](list []T, item T) []T {
	dropped := max(len(list)+1-GroupUsersMax, 0)
	return slices.Concat(list[dropped:], []T{item})
}

// Changes reports whether the command would change this state. Most joins and commits need no command.
func (c *AttachGroup) Changes(v *View) bool {
	if !v.Has(feature.Attachments) {
		return false
	}

	if c.ID == 0 { // A Kafka group learns its users from its generations and commits.
		return len(v.planAttach(c.Group, nil, c.By, &c.Rights).changed) > 0
	}

	g, ok := v.Group(c.Group)
	if !ok {
		return false
	}

	isNewUser := !slices.Contains(v.GroupUsers(c.Group), c.By)
	return isNewUser || len(v.planAttach(c.Group, &g.Spec, c.By, &c.Rights).changed) > 0
}

// apply carries out a plan. The caller has checked the limits, and has stored the group.
func (qm *queueMachine) apply(plan *attachPlan) {
	view := &qm.m.next
	if !view.Has(feature.Attachments) {
		return
	}

	for _, attachment := range plan.changed {
		if plan.spec == nil && qm.Attachment(attachment.Queue, plan.group) == nil {
			qm.rememberQueue(attachment.Queue)
		}

		qm.put(attachment)
		if len(attachment.consumers) > 0 {
			qm.makeLasting(plan.group)
		}
	}
	if !plan.onlyTunes {
		qm.rememberUser(plan.group, plan.by)
	}

	if plan.spec == nil {
		return
	}

	// The proposer could list no right for a queue that it had not seen yet, and that queue's review may have missed this
	// group or this user. So the review is due again.
	for _, queue := range view.QueuesOf(plan.spec) {
		review, _ := btree.Get(&qm.attachments.reviews, queue.Name)
		if review.since > plan.seen {
			btree.Set(&qm.attachments.reviews, queue.Name, &queueReview{queue.Name, review.since, view.applied})
		}
	}

	// An altered group is detached from the queues that it no longer uses.
	uses := usesTopics(plan.spec)
	for _, attachment := range qm.attachments.ofGroup(plan.group) {
		if !uses(attachment.Queue) {
			qm.detach(attachment)
		}
	}
}

// applyIfRoom checks the limits for an existing native group, and carries out a plan.
func (qm *queueMachine) applyIfRoom(g *Group, by string, rights *QueueRights) Result {
	plan := qm.m.next.planAttach(g.Name, &g.Spec, by, rights)

	r, ok := qm.m.checkGroupBytes(g.CreatedBy, plan.bytes)
	if ok && !qm.m.dryRun {
		qm.apply(plan)
	}

	return r
}

// charge adds bytes, which may be negative, to the memory used by the group's creator.
func (qm *queueMachine) charge(group topic.Name, bytes int) {
	creator, _ := qm.m.next.GroupCreator(group)
	qm.m.usage.groupBytes.add(creator, bytes)
}

// checkLimit checks whether the group's creator may use that many more bytes.
func (qm *queueMachine) checkLimit(group topic.Name, bytes int) (Result, bool) {
	creator, _ := qm.m.next.GroupCreator(group)
	return qm.m.checkGroupBytes(creator, bytes)
}

// put adds or replaces an attachment. It checks no limit.
func (qm *queueMachine) put(attachment *Attachment) {
	old := qm.Attachment(attachment.Queue, attachment.Group)
	qm.charge(attachment.Group, attachment.bytes()-old.bytes())
	qm.attachments.put(attachment)

	if old == nil {
		qm.dropOffsetsBeyondTheEnd(attachment)
	}
}

// dropOffsetsBeyondTheEnd removes the commits of a Kafka group that cover records which do not exist yet. A queue
// refuses such commits, but they may have been made before the topic became a queue, or under release 0.1.0.
func (qm *queueMachine) dropOffsetsBeyondTheEnd(attachment *Attachment) {
	m := qm.m
	g, ok := m.next.KafkaGroup(attachment.Group)
	if !ok {
		return
	}

	var beyond []*CommittedOffset
	queue, _ := m.next.Topic(attachment.Queue)
	for _, id := range queue.Partitions {
		if o, ok := g.Offset(id); ok && o.Offset > m.parts[id].next {
			beyond = append(beyond, o)
		}
	}

	m.kafkaGroups.setKafkaGroup(g.without(beyond))
}

// detach removes an attachment from a topic that stays a queue.
func (qm *queueMachine) detach(attachment *Attachment) {
	qm.rememberQueue(attachment.Queue)
	qm.remove(attachment)
}

func (qm *queueMachine) remove(attachment *Attachment) {
	qm.charge(attachment.Group, -attachment.bytes())
	btree.Delete(&qm.attachments.byQueue, namePair(attachment.Queue, attachment.Group))
	btree.Delete(&qm.attachments.byGroup, namePair(attachment.Group, attachment.Queue))
}

// setHistory stores a history, or silently keeps the old one if the new one exceeds a limit. It must not fail the
// command, because a group at its limit needs new members to get below the limit again.
func (qm *queueMachine) setHistory(h *groupHistory) {
	growth := h.bytes() - qm.attachments.history(h.group).bytes()
	if _, ok := qm.checkLimit(h.group, growth); ok {
		qm.storeHistory(h)
	}
}

// storeHistory stores a history. It checks no limit.
func (qm *queueMachine) storeHistory(h *groupHistory) {
	state := &qm.attachments
	qm.charge(h.group, h.bytes()-state.history(h.group).bytes())

	if h.bytes() == 0 && !h.lasting {
		btree.Delete(&state.histories, h.group)
	} else {
		btree.Set(&state.histories, h.group, h)
	}
}

// makeLasting keeps the attachments of a Kafka group from expiring.
func (qm *queueMachine) makeLasting(group topic.Name) {
	old := qm.attachments.history(group)
	if old.lasting || !qm.m.next.Has(feature.Attachments) || qm.m.dryRun {
		return
	}

	history := *old
	history.lasting = true
	qm.storeHistory(&history)
}

// rememberUser notes that an identity has used a group.
func (qm *queueMachine) rememberUser(group topic.Name, principal string) {
	view := &qm.m.next
	if !view.Has(feature.Attachments) || qm.m.dryRun {
		return
	}

	creator, _ := view.GroupCreator(group)
	old := qm.attachments.history(group)
	if principal != creator && !slices.Contains(old.users, principal) {
		history := *old
		history.users = withNewest(old.users, principal)
		qm.setHistory(&history)
	}
}

// rememberMembers notes the identities of members as users of their Kafka group.
func (qm *queueMachine) rememberMembers(group topic.Name, members []KafkaMember) {
	for i := range members {
		qm.rememberUser(group, members[i].Principal)
	}
}

// rememberSubscriptions keeps the subscriptions of a Kafka group's last members while the group is empty, because a
// queue may appear while they restart.
func (qm *queueMachine) rememberSubscriptions(g *KafkaGroup, before *KafkaGeneration) {
	if !qm.m.next.Has(feature.Attachments) || qm.m.dryRun {
		return
	}

	history := *qm.attachments.history(g.Name)
	if len(g.Members) > 0 {
		history.topics = nil
		history.regexes = nil
		history.lastMembers = nil
	} else if len(before.Members) > 0 {
		history.topics = slices.Clone(before.topics(PositionsMax))
		history.regexes = before.regexes()
		history.lastMembers = before.Principals()
	}
	qm.setHistory(&history)
}

// forgetGroup drops the attachments and the history of a group. Call it before the group is removed, because it looks
// up the group's creator.
func (qm *queueMachine) forgetGroup(name topic.Name) {
	for _, attachment := range qm.attachments.ofGroup(name) {
		qm.remove(attachment)
	}
	qm.setHistory(&groupHistory{group: name})
}

// followTopic makes a review due when a topic becomes a queue, and drops its attachments when it stops being one. It is
// called whenever a topic is created, altered or removed.
func (qm *queueMachine) followTopic(name topic.Name, isQueue bool) {
	view := &qm.m.next
	_, wasQueue := btree.Get(&qm.attachments.reviews, name)
	if !view.Has(feature.Attachments) || qm.m.dryRun || isQueue == wasQueue {
		return
	}

	if isQueue {
		btree.Set(&qm.attachments.reviews, name, &queueReview{queue: name, since: view.applied, due: view.applied})
		return
	}

	btree.Delete(&qm.attachments.reviews, name)
	for _, attachment := range qm.attachments.ofQueue(name) {
		qm.remove(attachment)
	}

	t, _ := view.Topic(name)
	for _, id := range t.Partitions {
		qm.forgetFinished(qm.m.parts[id], qm.m.parts[id].next)
	}
}

// attachAllThatCount attaches every group to the queues that it matches. It is called once, when the cluster moves to
// the version with attachments. No limit applies, because a group that was left out would lose its records.
func (qm *queueMachine) attachAllThatCount() {
	view := &qm.m.next

	for _, q := range view.queuesWithMatchingGroups() {
		btree.Set(&qm.attachments.reviews, q.Name, &queueReview{queue: q.Name, since: view.applied})
		for _, g := range q.groups {
			qm.put(&Attachment{Queue: q.Name, Group: g.Name})
		}
		for _, g := range q.kafka {
			qm.put(&Attachment{Queue: q.Name, Group: g.Name, Subscribers: true})
		}
	}

	for g := range view.KafkaGroups("") {
		qm.rememberMembers(g.Name, g.Members)
		qm.makeLasting(g.Name) // Nothing says which rights its members have had.
	}
}

// commitConsumes reports whether a commit of an identity in a partition lets a queue delete records.
func (qm *queueMachine) commitConsumes(group topic.Name, by string, id topic.PartitionID) bool {
	part := qm.m.parts[id]
	if part == nil {
		return false
	}

	attachment := qm.Attachment(part.name, group)
	return attachment != nil && attachment.HasConsumer(by)
}

func (qm *queueMachine) onAttachGroup(c *AttachGroup, _ *Effects) Result {
	m := qm.m
	if c.ID != 0 {
		g, r, ok := m.groups.groupByID(c.Group, c.ID)
		if !ok {
			return r
		}
		return qm.applyIfRoom(g, c.By, &c.Rights)
	}

	// Without an id, the command is about a Kafka group, which may not exist yet.
	g, r := m.kafkaGroups.editKafkaGroup(c.Group, c.By)
	if g == nil {
		return r
	}

	plan := m.next.planAttach(c.Group, nil, c.By, &c.Rights)
	if r, ok := m.checkGroupBytes(g.CreatedBy, plan.bytes); !ok || m.dryRun {
		return r
	}

	r = m.kafkaGroups.setKafkaGroup(g)
	qm.apply(plan)

	return r
}

func (qm *queueMachine) onDetachGroup(c *DetachGroup, _ *Effects) Result {
	a := qm.Attachment(c.Queue, c.Group)
	if a == nil {
		return Result{Status: StatusNotFound, Text: fmt.Sprintf(
			"group %q is not attached to %s; to list its groups, run: waxwing topic show %[2]s", c.Group, c.Queue)}
	}

	if !qm.m.dryRun {
		qm.detach(a)
	}

	return Result{}
}

// onReviewQueue attaches the listed groups, and ends the review with the last command. It stops at the first group that
// would exceed a limit. The review then stays due, so the queue keeps all its records.
func (qm *queueMachine) onReviewQueue(c *ReviewQueue, _ *Effects) Result {
	// A review that was prepared too early may lack a group. It is ignored, and stays due.
	review, ok := btree.Get(&qm.attachments.reviews, c.Queue)
	if !ok || review.due == 0 || c.Seen < review.due {
		return Result{}
	}

	for _, g := range c.Groups {
		if !qm.m.next.awaitsAttachment(c.Queue, &g) {
			continue
		}

		a := &Attachment{Queue: c.Queue, Group: g.Group, By: g.By, Subscribers: g.Subscribers}
		r, ok := qm.checkLimit(g.Group, a.bytes())
		if !ok || qm.m.dryRun {
			return r
		}
		qm.put(a)
		if g.Lasting {
			qm.makeLasting(g.Group)
		}
	}

	if !c.More {
		btree.Set(&qm.attachments.reviews, c.Queue, &queueReview{queue: c.Queue, since: review.since})
	}

	return Result{}
}

// awaitsAttachment reports whether a reviewed group should still be attached. It is false if the group was attached,
// altered or replaced since the review looked at it.
func (v *View) awaitsAttachment(queue topic.Name, reviewed *ReviewedGroup) bool {
	if g, ok := v.Group(reviewed.Group); ok && !UsesTopic(&g.Spec, queue) {
		return false
	}

	return v.Attachment(queue, reviewed.Group) == nil && slices.Contains(v.GroupUsers(reviewed.Group), reviewed.By)
}
