package groupstate

import (
	"iter"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// From cluster version 2 on, a queue keeps records only for the groups that are attached to it
// (docs/internals/groups.md). Such a group is said to count for the queue.
//
// Attaching needs a right on the queue, but the state machine does not evaluate the policy. So the node that proposes a
// command lists the queues on which its caller has a right, as of the last entry that this node has applied. Groups
// that are older than a queue are attached by a review, which checks the rights of their past users:
//
//	a topic becomes a queue --> unreviewed: deletes nothing --ReviewQueue--> reviewed
//	                                 ^                                          |
//	                                 +------------------------------------------+
//	                  a command of a matching group was prepared before the queue existed

// GroupUsersMax is how many identities a group or an attachment remembers. The oldest one makes room for a new one.
const GroupUsersMax = 1_000

// Attachment says that a queue keeps its records for a group. It never changes.
type Attachment struct {
	Queue, Group topic.Name
	By           string // the identity whose right attached the group; empty if finalizing the upgrade did

	// Subscribers says that identities with only the right subscribe may commit in this Kafka group. It is cleared once a
	// consumer uses the group, because a subscriber's commit could make the consumers skip jobs.
	Subscribers bool

	consumers []Holder // The commits of these identities let the queue delete records.
}

// HasConsumer reports whether the Kafka commits of an identity let the queue delete records.
func (a *Attachment) HasConsumer(principal string) bool {
	return slices.Contains(a.consumers, HolderOf(principal))
}

// bytes estimates the memory of the attachment, which may be nil.
func (a *Attachment) bytes() int {
	if a == nil {
		return 0
	}

	// Each name is also in two keys.
	const structs = 200
	return structs + 3*(len(a.Queue)+len(a.Group)) + len(a.By) + len(a.consumers)*len(Holder{})
}

// queueReview says whether the groups that are older than a queue have been attached to it. It never changes.
type queueReview struct {
	queue topic.Name
	since uint64 // the index at which the topic became a queue
	due   uint64 // the index that the proposer of a review must have applied; 0 if no review is due
}

// groupHistory is what queues need to know about the past of a group. It never changes.
type groupHistory struct {
	group       topic.Name
	users       []string     // who has joined it or named its topics, except its creator; the oldest first
	topics      []topic.Name // the subscriptions of the last members of a Kafka group that is empty now
	regexes     []KafkaRegex // the regular expressions of those members
	lastMembers []string     // their identities

	choices []patternChoice // of a native group; the oldest first

	// lasting says that a Kafka group has committed, or that a consumer of a queue has used it. Its attachments then never
	// expire.
	lasting bool
}

func (h *groupHistory) bytes() (n int) {
	const perItem = 64
	for _, user := range slices.Concat(h.users, h.lastMembers) {
		n += perItem + len(user)
	}
	for _, name := range h.topics {
		n += perItem + len(name)
	}
	for _, regex := range h.regexes {
		n += perItem + len(regex.Principal) + len(regex.Text)
	}
	for _, choice := range h.choices {
		n += perItem + len(choice.pattern) + len(choice.by)
	}

	return n
}

// attachments is the part of a View that says which groups count for which queue.
type attachments struct {
	reviews   btree.Tree[topic.Name, *queueReview] // one for each queue
	histories btree.Tree[topic.Name, *groupHistory]
	byQueue   btree.Tree[string, *Attachment] // by namePair(queue, group)
	byGroup   btree.Tree[string, *Attachment] // by namePair(group, queue)

	finished btree.Tree[topic.PartitionID, *partitionJobs] // see queue_finished.go
}

func (a *attachments) freeze() {
	btree.Freeze(&a.reviews)
	btree.Freeze(&a.histories)
	btree.Freeze(&a.byQueue)
	btree.Freeze(&a.byGroup)
	btree.Freeze(&a.finished)
}

// namePair is a key that keeps the pairs with the same first name together. A name has at most 255 bytes.
func namePair(first, second topic.Name) string {
	return string([]byte{byte(len(first))}) + string(first) + string(second)
}

// withFirstName returns the attachments whose key is a namePair with that first name.
func withFirstName(tree *btree.Tree[string, *Attachment], first topic.Name) (list []*Attachment) {
	prefix := namePair(first, "")
	for key, a := range btree.Entries(tree, prefix) {
		if !strings.HasPrefix(key, prefix) {
			break
		}
		list = append(list, a)
	}

	return list
}

func (a *attachments) ofQueue(name topic.Name) []*Attachment { return withFirstName(&a.byQueue, name) }
func (a *attachments) ofGroup(name topic.Name) []*Attachment { return withFirstName(&a.byGroup, name) }

func (a *attachments) put(attachment *Attachment) {
	btree.Set(&a.byQueue, namePair(attachment.Queue, attachment.Group), attachment)
	btree.Set(&a.byGroup, namePair(attachment.Group, attachment.Queue), attachment)
}

// history returns the history of a group. It is empty, not nil, if nothing is stored.
func (a *attachments) history(group topic.Name) *groupHistory {
	if h, ok := btree.Get(&a.histories, group); ok {
		return h
	}

	return &groupHistory{group: group}
}

// Attachment returns the attachment of a group to a queue, or nil.
func (v *GroupView) Attachment(queue, group topic.Name) *Attachment {
	a, _ := btree.Get(&v.attachments.byQueue, namePair(queue, group))
	return a
}

// AwaitsReview reports whether a queue deletes nothing until a ReviewQueue is applied.
func (v *GroupView) AwaitsReview(queue topic.Name) bool {
	review, ok := btree.Get(&v.attachments.reviews, queue)
	return ok && review.due != 0
}

// UnreviewedQueues yields the queues that await a review.
func (v *GroupView) UnreviewedQueues() iter.Seq[topic.Name] {
	return func(yield func(topic.Name) bool) {
		for review := range btree.All(&v.attachments.reviews) {
			if review.due != 0 && !yield(review.queue) {
				return
			}
		}
	}
}

// GroupCreator returns the identity that created a native or Kafka group. ok is false if there is no such group.
func (v *GroupView) GroupCreator(name topic.Name) (principal string, ok bool) {
	if g, ok := v.Group(name); ok {
		return g.CreatedBy, true
	}
	if g, ok := v.KafkaGroup(name); ok {
		return g.CreatedBy, true
	}

	return "", false
}

// GroupUsers returns the identities that have created or joined a group of either kind, or have named its topics.
func (v *GroupView) GroupUsers(name topic.Name) []string {
	creator, ok := v.GroupCreator(name)
	if !ok {
		return nil
	}

	return append([]string{creator}, v.attachments.history(name).users...)
}

// QueuesOf returns the queues that a group with these settings consumes, or that get its dead letters.
func (v *GroupView) QueuesOf(s *protocol.GroupSpec) (queues []*topicstate.Topic) {
	// Every queue has a review, so a cluster without queues can skip the walk over the topics.
	if v.Has(feature.Attachments) && btree.Len(&v.attachments.reviews) == 0 {
		return nil
	}

	v.TopicsOf(s, func(t *topicstate.Topic) bool {
		if t.Spec.Queue {
			queues = append(queues, t)
		}
		return true
	})

	return append(queues, v.QueuesAmong([]topic.Name{s.DeadLetterTopic()})...)
}

// QueuesAmong returns those of the named topics that exist and are queues.
func (v *GroupView) QueuesAmong(names []topic.Name) (queues []*topicstate.Topic) {
	for _, name := range names {
		if t, ok := v.Topic(name); ok && t.Spec.Queue {
			queues = append(queues, t)
		}
	}

	return queues
}

// MatchingQueues returns the queues that a group of either kind uses, whether it is attached to them or not. A
// regular expression counts only through the partitions that its member has, because there can be many queues.
func (v *GroupView) MatchingQueues(group topic.Name) []*topicstate.Topic {
	if g, ok := v.Group(group); ok {
		return v.QueuesOf(&g.Spec)
	}
	if g, ok := v.KafkaGroup(group); ok {
		return v.QueuesAmong(v.kafkaTopics(g))
	}

	return nil
}

// MatchingGroups returns the groups of both kinds that use a topic, whether they are attached to it or not. It
// does not evaluate the KafkaRegexes.
func (v *GroupView) MatchingGroups(name topic.Name) (groups []topic.Name) {
	for g := range v.Groups("") {
		if UsesTopic(&g.Spec, name) {
			groups = append(groups, g.Name)
		}
	}

	hasPartition := v.partitionFinder(name)
	for g := range v.KafkaGroups("") {
		if v.namesTopic(g, name) || hasPartition(g) {
			groups = append(groups, g.Name)
		}
	}

	return groups
}

// UsesTopic reports whether a group with these settings consumes a topic, or puts its dead letters there.
func UsesTopic(s *protocol.GroupSpec, name topic.Name) bool {
	return s.Matches(name) || s.DeadLetterTopic() == name
}

// usesTopics returns UsesTopic in a form that is cheaper for many names.
func usesTopics(s *protocol.GroupSpec) func(topic.Name) bool {
	consumes := matcherOf(s)
	return func(name topic.Name) bool { return consumes(name) || s.DeadLetterTopic() == name }
}

// countsFor reports whether a topic is one of the CountingQueues of a native group.
func (v *GroupView) countsFor(g *Group, t *topicstate.Topic) bool {
	if !v.Has(feature.Attachments) {
		return t.Spec.Queue && UsesTopic(&g.Spec, t.Name)
	}

	return t.Spec.Queue && v.Attachment(t.Name, g.Name) != nil
}

// CountingQueues returns the queues that keep records for a group of either kind.
func (v *GroupView) CountingQueues(group topic.Name) []*topicstate.Topic {
	if !v.Has(feature.Attachments) {
		return v.MatchingQueues(group)
	}

	var names []topic.Name
	for _, a := range v.attachments.ofGroup(group) {
		names = append(names, a.Queue)
	}

	return v.QueuesAmong(names)
}
