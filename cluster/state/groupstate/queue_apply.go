package groupstate

import (
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// attachPlan is what a command will attach if the limits allow it.
type attachPlan struct {
	group   topic.Name
	spec    *protocol.GroupSpec // nil for a Kafka group
	by      string              // the identity that sent the command
	seen    uint64              // QueueRights.Seen of the command
	changed []*Attachment       // the attachments to add or replace
	bytes   int                 // how much the state will grow

	// onlyTunes says that the command alters a group without naming a topic. Its author does not become a user.
	onlyTunes bool
}

// planAttach works out the attachments that an identity's rights add or change. spec is nil for a Kafka group. An
// attachment makes a queue keep its records for a group. Nothing changes until the plan is applied.
func (v *GroupView) planAttach(group topic.Name, spec *protocol.GroupSpec, by string, rights *QueueRights) *attachPlan {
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
func (c *AttachGroup) Changes(v *GroupView) bool {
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
func (m *Machine) apply(plan *attachPlan) {
	view := m.GroupView
	if !view.Has(feature.Attachments) {
		return
	}

	for _, attachment := range plan.changed {
		if plan.spec == nil && m.Attachment(attachment.Queue, plan.group) == nil {
			m.rememberQueue(attachment.Queue)
		}

		m.put(attachment)
		if len(attachment.consumers) > 0 {
			m.makeLasting(plan.group)
		}
	}
	if !plan.onlyTunes {
		m.rememberUser(plan.group, plan.by)
	}

	if plan.spec == nil {
		return
	}

	// The proposer could list no right for a queue that it had not seen yet, and that queue's review may have missed this
	// group or this user. So the review is due again.
	for _, queue := range view.QueuesOf(plan.spec) {
		review, _ := btree.Get(&m.attachments.reviews, queue.Name)
		if review.since > plan.seen {
			btree.Set(&m.attachments.reviews, queue.Name, &queueReview{queue.Name, review.since, view.Applied()})
		}
	}

	// An altered group is detached from the queues that it no longer uses.
	uses := usesTopics(plan.spec)
	for _, attachment := range m.attachments.ofGroup(plan.group) {
		if !uses(attachment.Queue) {
			m.detach(attachment)
		}
	}
}

// checkAttach checks the limits for attaching an existing native group. If it returns nil, the Result is the refusal.
func (k *Checker) checkAttach(g *Group, by string, rights *QueueRights) (*GroupChange, apply.Result) {
	plan := k.planAttach(g.Name, &g.Spec, by, rights)
	if r, ok := k.checkGroupBytes(g.CreatedBy, plan.bytes); !ok {
		return nil, r
	}
	return &GroupChange{old: g, plan: plan}, apply.Result{}
}

// charge adds bytes, which may be negative, to the memory used by the group's creator.
func (m *Machine) charge(group topic.Name, bytes int) {
	creator, _ := m.GroupCreator(group)
	m.usage.groupBytes.Add(creator, bytes)
}

// checkLimit checks whether the group's creator may use that many more bytes.
func (k *Checker) checkLimit(group topic.Name, bytes int) (apply.Result, bool) {
	creator, _ := k.GroupCreator(group)
	return k.checkGroupBytes(creator, bytes)
}

// put adds or replaces an attachment. It checks no limit.
func (m *Machine) put(attachment *Attachment) {
	old := m.Attachment(attachment.Queue, attachment.Group)
	m.charge(attachment.Group, attachment.bytes()-old.bytes())
	m.attachments.put(attachment)

	if old == nil {
		m.dropOffsetsBeyondTheEnd(attachment)
	}
}

// dropOffsetsBeyondTheEnd removes the commits of a Kafka group that cover records which do not exist yet. A queue
// refuses such commits, but they may have been made before the topic became a queue, or under release 0.1.0.
func (m *Machine) dropOffsetsBeyondTheEnd(attachment *Attachment) {
	g, ok := m.KafkaGroup(attachment.Group)
	if !ok {
		return
	}

	var beyond []*CommittedOffset
	queue, _ := m.Topic(attachment.Queue)
	for _, id := range queue.Partitions {
		if o, ok := g.Offset(id); ok && o.Offset > m.parts.Find(id).Next() {
			beyond = append(beyond, o)
		}
	}

	m.setKafkaGroup(g.without(beyond))
}

// detach removes an attachment from a topic that stays a queue.
func (m *Machine) detach(attachment *Attachment) {
	m.rememberQueue(attachment.Queue)
	m.remove(attachment)
}

func (m *Machine) remove(attachment *Attachment) {
	m.charge(attachment.Group, -attachment.bytes())
	btree.Delete(&m.attachments.byQueue, namePair(attachment.Queue, attachment.Group))
	btree.Delete(&m.attachments.byGroup, namePair(attachment.Group, attachment.Queue))
}

// setHistory stores a history, or silently keeps the old one if the new one exceeds a limit. It must not fail the
// command, because a group at its limit needs new members to get below the limit again.
func (m *Machine) setHistory(h *groupHistory) {
	growth := h.bytes() - m.attachments.history(h.group).bytes()
	if _, ok := m.checkLimit(h.group, growth); ok {
		m.storeHistory(h)
	}
}

// storeHistory stores a history. It checks no limit.
func (m *Machine) storeHistory(h *groupHistory) {
	state := &m.attachments
	m.charge(h.group, h.bytes()-state.history(h.group).bytes())

	if h.bytes() == 0 && !h.lasting {
		btree.Delete(&state.histories, h.group)
	} else {
		btree.Set(&state.histories, h.group, h)
	}
}

// makeLasting keeps the attachments of a Kafka group from expiring.
func (m *Machine) makeLasting(group topic.Name) {
	old := m.attachments.history(group)
	if old.lasting || !m.Has(feature.Attachments) {
		return
	}

	history := *old
	history.lasting = true
	m.storeHistory(&history)
}

// rememberUser notes that an identity has used a group.
func (m *Machine) rememberUser(group topic.Name, principal string) {
	view := m.GroupView
	if !view.Has(feature.Attachments) {
		return
	}

	creator, _ := view.GroupCreator(group)
	old := m.attachments.history(group)
	if principal != creator && !slices.Contains(old.users, principal) {
		history := *old
		history.users = withNewest(old.users, principal)
		m.setHistory(&history)
	}
}

// rememberMembers notes the identities of members as users of their Kafka group.
func (m *Machine) rememberMembers(group topic.Name, members []KafkaMember) {
	for i := range members {
		m.rememberUser(group, members[i].Principal)
	}
}

// rememberSubscriptions keeps the subscriptions of a Kafka group's last members while the group is empty, because a
// queue may appear while they restart.
func (m *Machine) rememberSubscriptions(g *KafkaGroup, before *KafkaGeneration) {
	if !m.Has(feature.Attachments) {
		return
	}

	history := *m.attachments.history(g.Name)
	if len(g.Members) > 0 {
		history.topics = nil
		history.regexes = nil
		history.lastMembers = nil
	} else if len(before.Members) > 0 {
		history.topics = slices.Clone(before.topics(field.PositionsMax))
		history.regexes = before.regexes()
		history.lastMembers = before.Principals()
	}
	m.setHistory(&history)
}

// forgetGroup drops the attachments and the history of a group. Call it before the group is removed, because it looks
// up the group's creator.
func (m *Machine) forgetGroup(name topic.Name) {
	for _, attachment := range m.attachments.ofGroup(name) {
		m.remove(attachment)
	}
	m.setHistory(&groupHistory{group: name})
}

// FollowTopic makes a review due when a topic becomes a queue, and drops its attachments when it stops being one. It is
// called whenever a topic is created, altered or removed.
func (m *Machine) FollowTopic(name topic.Name, isQueue bool) {
	view := m.GroupView
	_, wasQueue := btree.Get(&m.attachments.reviews, name)
	if !view.Has(feature.Attachments) || isQueue == wasQueue {
		return
	}

	if isQueue {
		btree.Set(&m.attachments.reviews, name, &queueReview{queue: name, since: view.Applied(), due: view.Applied()})
		return
	}

	btree.Delete(&m.attachments.reviews, name)
	for _, attachment := range m.attachments.ofQueue(name) {
		m.remove(attachment)
	}

	t, _ := view.Topic(name)
	for _, id := range t.Partitions {
		m.forgetFinished(m.parts.Find(id), m.parts.Find(id).Next())
	}
}

// commitConsumes reports whether a commit of an identity in a partition lets a queue delete records.
func (k *Checker) commitConsumes(group topic.Name, by string, id topic.PartitionID) bool {
	part := k.parts.Find(id)
	if part == nil {
		return false
	}

	attachment := k.Attachment(part.Topic(), group)
	return attachment != nil && attachment.HasConsumer(by)
}

// CheckAttachGroup checks the command. If it returns nil, the Result is the refusal.
func (k *Checker) CheckAttachGroup(c *AttachGroup) (*GroupChange, apply.Result) {
	if c.ID != 0 {
		g, r, ok := k.groupByID(c.Group, c.ID)
		if !ok {
			return nil, r
		}
		return k.checkAttach(g, c.By, &c.Rights)
	}

	// Without an id, the command is about a Kafka group, which may not exist yet.
	g, r := k.editKafkaGroup(c.Group, c.By)
	if g == nil {
		return nil, r
	}

	plan := k.planAttach(c.Group, nil, c.By, &c.Rights)
	if r, ok := k.checkGroupBytes(g.CreatedBy, plan.bytes); !ok {
		return nil, r
	}

	return &GroupChange{kafka: g, plan: plan}, apply.Result{}
}

// AttachGroup applies the command.
func (m *Machine) AttachGroup(c *AttachGroup, _ *apply.Effects) apply.Result {
	change, r := m.CheckAttachGroup(c)
	if change == nil {
		return r
	}

	if change.kafka != nil {
		r = m.setKafkaGroup(change.kafka)
	}
	m.apply(change.plan)
	return r
}

// CheckDetachGroup finds the attachment of the command. If it returns nil, the Result is the refusal.
func (k *Checker) CheckDetachGroup(c *DetachGroup) (*Attachment, apply.Result) {
	a := k.Attachment(c.Queue, c.Group)
	if a == nil {
		return nil, apply.Result{Status: apply.StatusNotFound, Text: fmt.Sprintf(
			"group %q is not attached to %s; to list its groups, run: waxwing topic show %[2]s", c.Group, c.Queue)}
	}

	return a, apply.Result{}
}

// DetachGroup applies the command.
func (m *Machine) DetachGroup(c *DetachGroup, _ *apply.Effects) apply.Result {
	a, r := m.CheckDetachGroup(c)
	if a != nil {
		m.detach(a)
	}
	return r
}

// dueReview returns the review that a command is for. It returns nil for a command that was prepared too early, and may
// lack a group. Such a command is ignored, and the review stays due.
func (v *GroupView) dueReview(c *ReviewQueue) *queueReview {
	review, ok := btree.Get(&v.attachments.reviews, c.Queue)
	if !ok || review.due == 0 || c.Seen < review.due {
		return nil
	}
	return review
}

// checkReviewed returns the attachment for a reviewed group. It is nil if the group needs none, or is refused.
func (k *Checker) checkReviewed(queue topic.Name, g *ReviewedGroup) (*Attachment, apply.Result) {
	if !k.awaitsAttachment(queue, g) {
		return nil, apply.Result{}
	}

	a := &Attachment{Queue: queue, Group: g.Group, By: g.By, Subscribers: g.Subscribers}
	if r, ok := k.checkLimit(g.Group, a.bytes()); !ok {
		return nil, r
	}
	return a, apply.Result{}
}

// CheckReviewQueue returns the first attachment of the command, if it has one that is not refused.
func (k *Checker) CheckReviewQueue(c *ReviewQueue) (first *Attachment, r apply.Result) {
	if k.dueReview(c) == nil {
		return nil, apply.Result{}
	}

	for i := 0; i < len(c.Groups) && first == nil && r.Status.Done(); i++ {
		first, r = k.checkReviewed(c.Queue, &c.Groups[i])
	}
	return first, r
}

// ReviewQueue attaches the listed groups, and ends the review with the last command. It stops at the first group that
// would exceed a limit. The review then stays due, so the queue keeps all its records.
func (m *Machine) ReviewQueue(c *ReviewQueue, _ *apply.Effects) apply.Result {
	review := m.dueReview(c)
	if review == nil {
		return apply.Result{}
	}

	for _, g := range c.Groups {
		a, r := m.checkReviewed(c.Queue, &g)
		if !r.Status.Done() {
			return r
		}
		if a == nil {
			continue
		}

		m.put(a)
		if g.Lasting {
			m.makeLasting(g.Group)
		}
	}

	if !c.More {
		btree.Set(&m.attachments.reviews, c.Queue, &queueReview{queue: c.Queue, since: review.since})
	}

	return apply.Result{}
}

// awaitsAttachment reports whether a reviewed group should still be attached. It is false if the group was attached,
// altered or replaced since the review looked at it.
func (v *GroupView) awaitsAttachment(queue topic.Name, reviewed *ReviewedGroup) bool {
	if g, ok := v.Group(reviewed.Group); ok && !UsesTopic(&g.Spec, queue) {
		return false
	}

	return v.Attachment(queue, reviewed.Group) == nil && slices.Contains(v.GroupUsers(reviewed.Group), reviewed.By)
}
