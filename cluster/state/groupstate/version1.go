package groupstate

import (
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/btree"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Only log entries from before cluster version 2 need this file. Nodes replay them, and serve no client until then.

// queuesWithMatchingGroups returns all queues, each with the groups that consume it or put dead letters into it. In
// cluster version 1, a queue keeps records for all of these. It makes one pass over the groups, where calling
// View.Queue would make one for each queue.
func (v *GroupView) queuesWithMatchingGroups() (list []*Queue) {
	byName := map[topic.Name]*Queue{}
	v.Topics("", func(t *topicstate.Topic) bool {
		if t.Spec.Queue {
			byName[t.Name] = &Queue{Topic: t, view: v}
			list = append(list, byName[t.Name])
		}
		return true
	})
	if len(list) == 0 {
		return nil
	}

	for g := range v.Groups("") {
		for _, q := range matchingQueues(&g.Spec, list, byName) {
			q.groups = append(q.groups, g)
		}

		// A group never consumes its own dead-letter topic, so this does not add it twice.
		if q := byName[g.Spec.DeadLetterTopic()]; q != nil {
			q.groups = append(q.groups, g)
		}
	}

	for g := range v.KafkaGroups("") {
		for _, name := range v.kafkaTopics(g) {
			if q := byName[name]; q != nil {
				q.kafka = append(q.kafka, g)
			}
		}
	}

	return list
}

// matchingQueues returns the queues that a group consumes. Only a group with wildcards needs a walk over all queues.
func matchingQueues(s *protocol.GroupSpec, all []*Queue, byName map[topic.Name]*Queue) (list []*Queue) {
	names, ok := topicstate.Literals(s.Topics)
	if !ok {
		return slices.DeleteFunc(slices.Clone(all), func(q *Queue) bool { return !s.Matches(q.Name) })
	}
	for _, name := range names {
		if q := byName[name]; q != nil {
			list = append(list, q)
		}
	}
	return list
}

// AttachAllThatCount attaches every group to the queues that it matches. It is called once, when the cluster moves to
// the version with attachments. No limit applies, because a group that was left out would lose its records.
func (m *Machine) AttachAllThatCount() {
	view := m.GroupView

	for _, q := range view.queuesWithMatchingGroups() {
		btree.Set(&m.attachments.reviews, q.Name, &queueReview{queue: q.Name, since: view.Applied()})
		for _, g := range q.groups {
			m.put(&Attachment{Queue: q.Name, Group: g.Name})
		}
		for _, g := range q.kafka {
			m.put(&Attachment{Queue: q.Name, Group: g.Name, Subscribers: true})
		}
	}

	for g := range view.KafkaGroups("") {
		m.rememberMembers(g.Name, g.Members)
		m.makeLasting(g.Name) // Nothing says which rights its members have had.
	}
}
