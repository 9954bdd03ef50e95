package state

import (
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// attacher changes the attachments of a machine. Their memory is charged to the creator of each group.
type attacher struct{ m *Machine }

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

	for _, right := range rights.Queues {
		// The proposer made the list from an older state, so the queue or the group may have changed since.
		queue := v.TopicByIncarnation(right.Queue)
		if queue == nil || !queue.Spec.Queue {
			continue
		}
		if !isKafka && !UsesTopic(spec, queue.Name) {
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
	if !v.HasAttachments() {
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
func (a attacher) apply(plan *attachPlan) {
	view := &a.m.next
	if !view.HasAttachments() {
		return
	}

	for _, attachment := range plan.changed {
		a.put(attachment)
		if len(attachment.consumers) > 0 {
			a.makeLasting(plan.group)
		}
	}
	if !plan.onlyTunes {
		a.rememberUser(plan.group, plan.by)
	}

	if plan.spec == nil {
		return
	}

	// The proposer could list no right for a queue that it had not seen yet, and that queue's review may have missed this
	// group or this user. So the review is due again.
	for _, queue := range view.QueuesOf(plan.spec) {
		review, _ := btree.Get(&view.attachments.reviews, queue.Name)
		if review.since > plan.seen {
			btree.Set(&view.attachments.reviews, queue.Name, &queueReview{queue.Name, review.since, view.applied})
		}
	}

	// An altered group is detached from the queues that it no longer uses.
	for _, attachment := range view.attachments.ofGroup(plan.group) {
		if !UsesTopic(plan.spec, attachment.Queue) {
			a.remove(attachment)
		}
	}
}

// applyIfRoom checks the limits for an existing native group, and carries out a plan.
func (a attacher) applyIfRoom(g *Group, by string, rights *QueueRights) Result {
	plan := a.m.next.planAttach(g.Name, &g.Spec, by, rights)

	r, ok := a.m.checkGroupBytes(g.CreatedBy, plan.bytes)
	if ok && !a.m.dryRun {
		a.apply(plan)
	}

	return r
}

// charge adds bytes, which may be negative, to the memory used by the group's creator.
func (a attacher) charge(group topic.Name, bytes int) {
	creator, _ := a.m.next.GroupCreator(group)
	a.m.usage.groupBytes.add(creator, bytes)
}

// checkLimit checks whether the group's creator may use that many more bytes.
func (a attacher) checkLimit(group topic.Name, bytes int) (Result, bool) {
	creator, _ := a.m.next.GroupCreator(group)
	return a.m.checkGroupBytes(creator, bytes)
}

// put adds or replaces an attachment. It checks no limit.
func (a attacher) put(attachment *Attachment) {
	old := a.m.next.Attachment(attachment.Queue, attachment.Group)
	a.charge(attachment.Group, attachment.bytes()-old.bytes())
	a.m.next.attachments.put(attachment)

	if old == nil {
		a.dropOffsetsBeyondTheEnd(attachment)
	}
}

// dropOffsetsBeyondTheEnd removes the commits of a Kafka group that cover records which do not exist yet. A queue
// refuses such commits, but they may have been made before the topic became a queue, or under release 0.1.0.
func (a attacher) dropOffsetsBeyondTheEnd(attachment *Attachment) {
	g, ok := a.m.next.KafkaGroup(attachment.Group)
	if !ok {
		return
	}

	var beyond []*CommittedOffset
	queue, _ := a.m.next.Topic(attachment.Queue)
	for _, id := range queue.Partitions {
		if o, ok := g.Offset(id); ok && o.Offset > a.m.parts[id].next {
			beyond = append(beyond, o)
		}
	}

	a.m.setKafkaGroup(g.without(beyond))
}

func (a attacher) remove(attachment *Attachment) {
	a.charge(attachment.Group, -attachment.bytes())
	btree.Delete(&a.m.next.attachments.byQueue, namePair(attachment.Queue, attachment.Group))
	btree.Delete(&a.m.next.attachments.byGroup, namePair(attachment.Group, attachment.Queue))
}

// setHistory stores a history, or silently keeps the old one if the new one exceeds a limit. It must not fail the
// command, because a group at its limit needs new members to get below the limit again.
func (a attacher) setHistory(h *groupHistory) {
	growth := h.bytes() - a.m.next.attachments.history(h.group).bytes()
	if _, ok := a.checkLimit(h.group, growth); ok {
		a.storeHistory(h)
	}
}

// storeHistory stores a history. It checks no limit.
func (a attacher) storeHistory(h *groupHistory) {
	state := &a.m.next.attachments
	a.charge(h.group, h.bytes()-state.history(h.group).bytes())

	if h.bytes() == 0 && !h.lasting {
		btree.Delete(&state.histories, h.group)
	} else {
		btree.Set(&state.histories, h.group, h)
	}
}

// makeLasting keeps the attachments of a Kafka group from expiring.
func (a attacher) makeLasting(group topic.Name) {
	old := a.m.next.attachments.history(group)
	if old.lasting || !a.m.next.HasAttachments() || a.m.dryRun {
		return
	}

	history := *old
	history.lasting = true
	a.storeHistory(&history)
}

// rememberUser notes that an identity has used a group.
func (a attacher) rememberUser(group topic.Name, principal string) {
	view := &a.m.next
	if !view.HasAttachments() || a.m.dryRun {
		return
	}

	creator, _ := view.GroupCreator(group)
	old := view.attachments.history(group)
	if principal != creator && !slices.Contains(old.users, principal) {
		history := *old
		history.users = withNewest(old.users, principal)
		a.setHistory(&history)
	}
}

// rememberMembers notes the identities of members as users of their Kafka group.
func (a attacher) rememberMembers(group topic.Name, members []KafkaMember) {
	for i := range members {
		a.rememberUser(group, members[i].Principal)
	}
}

// rememberSubscriptions keeps the subscriptions of a Kafka group's last members while the group is empty, because a
// queue may appear while they restart.
func (a attacher) rememberSubscriptions(g *KafkaGroup, before *KafkaGeneration) {
	if !a.m.next.HasAttachments() || a.m.dryRun {
		return
	}

	history := *a.m.next.attachments.history(g.Name)
	if len(g.Members) > 0 {
		history.topics = nil
		history.regexes = nil
		history.lastMembers = nil
	} else if len(before.Members) > 0 {
		topics := before.topics()
		history.topics = slices.Clone(topics[:min(len(topics), PositionsMax)])
		history.regexes = before.regexes()
		history.lastMembers = before.Principals()
	}
	a.setHistory(&history)
}

// forgetGroup drops the attachments and the history of a group. Call it before the group is removed, because it looks
// up the group's creator.
func (a attacher) forgetGroup(name topic.Name) {
	for _, attachment := range a.m.next.attachments.ofGroup(name) {
		a.remove(attachment)
	}
	a.setHistory(&groupHistory{group: name})
}

// followTopic makes a review due when a topic becomes a queue, and drops its attachments when it stops being one. It is
// called whenever a topic is created, altered or removed.
func (a attacher) followTopic(name topic.Name, isQueue bool) {
	view := &a.m.next
	_, wasQueue := btree.Get(&view.attachments.reviews, name)
	if !view.HasAttachments() || a.m.dryRun || isQueue == wasQueue {
		return
	}

	if isQueue {
		btree.Set(&view.attachments.reviews, name, &queueReview{queue: name, since: view.applied, due: view.applied})
		return
	}

	btree.Delete(&view.attachments.reviews, name)
	for _, attachment := range view.attachments.ofQueue(name) {
		a.remove(attachment)
	}
}

// attachAllThatCount attaches every group to the queues that it matches. It is called once, when the cluster moves to
// the version with attachments. No limit applies, because a group that was left out would lose its records.
func (a attacher) attachAllThatCount() {
	view := &a.m.next

	for _, q := range view.queuesWithMatchingGroups() {
		btree.Set(&view.attachments.reviews, q.Name, &queueReview{queue: q.Name, since: view.applied})
		for _, g := range q.groups {
			a.put(&Attachment{Queue: q.Name, Group: g.Name})
		}
		for _, g := range q.kafka {
			a.put(&Attachment{Queue: q.Name, Group: g.Name, Subscribers: true})
		}
	}

	for g := range view.KafkaGroups("") {
		a.rememberMembers(g.Name, g.Members)
		a.makeLasting(g.Name) // Nothing says which rights its members have had.
	}
}

// commitConsumes reports whether a commit of an identity in a partition lets a queue delete records.
func (a attacher) commitConsumes(group topic.Name, by string, id topic.PartitionID) bool {
	part := a.m.parts[id]
	if part == nil {
		return false
	}

	attachment := a.m.next.Attachment(part.name, group)
	return attachment != nil && attachment.HasConsumer(by)
}

func (m *Machine) onAttachGroup(c *AttachGroup, _ *Effects) Result {
	if c.ID != 0 {
		g, r, ok := m.groupByID(c.Group, c.ID)
		if !ok {
			return r
		}
		return attacher{m}.applyIfRoom(g, c.By, &c.Rights)
	}

	// Without an id, the command is about a Kafka group, which may not exist yet.
	g, r := m.editKafkaGroup(c.Group, c.By)
	if g == nil {
		return r
	}

	plan := m.next.planAttach(c.Group, nil, c.By, &c.Rights)
	if r, ok := m.checkGroupBytes(g.CreatedBy, plan.bytes); !ok || m.dryRun {
		return r
	}

	r = m.setKafkaGroup(g)
	attacher{m}.apply(plan)

	return r
}

func (m *Machine) onDetachGroup(c *DetachGroup, _ *Effects) Result {
	a := m.next.Attachment(c.Queue, c.Group)
	if a == nil {
		return Result{Status: StatusNotFound, Text: fmt.Sprintf(
			"group %q is not attached to %s; to list its groups, run: waxwing topic show %[2]s", c.Group, c.Queue)}
	}

	if !m.dryRun {
		attacher{m}.remove(a)
	}

	return Result{}
}

// onReviewQueue attaches the listed groups, and ends the review with the last command. It stops at the first group that
// would exceed a limit. The review then stays due, so the queue keeps all its records.
func (m *Machine) onReviewQueue(c *ReviewQueue, _ *Effects) Result {
	// A review that was prepared too early may lack a group. It is ignored, and stays due.
	review, ok := btree.Get(&m.next.attachments.reviews, c.Queue)
	if !ok || review.due == 0 || c.Seen < review.due {
		return Result{}
	}

	for _, g := range c.Groups {
		if !m.next.awaitsAttachment(c.Queue, &g) {
			continue
		}

		a := &Attachment{Queue: c.Queue, Group: g.Group, By: g.By, Subscribers: g.Subscribers}
		r, ok := attacher{m}.checkLimit(g.Group, a.bytes())
		if !ok || m.dryRun {
			return r
		}
		attacher{m}.put(a)
		if g.Lasting {
			attacher{m}.makeLasting(g.Group)
		}
	}

	if !c.More {
		btree.Set(&m.next.attachments.reviews, c.Queue, &queueReview{queue: c.Queue, since: review.since})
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
