package manage

import (
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// coversPatterns reports whether one of the verbs is allowed on the whole of each pattern. It does not look at the
// topics, so it does not reveal whether a forbidden one exists.
func coversPatterns(subject *policy.Subject, patterns []string, verbs ...policy.Verb) bool {
	for _, text := range patterns {
		pattern, err := topic.ParsePattern(text)
		allows := func(verb policy.Verb) bool { return subject.DecidePattern(verb, pattern).Allow }
		if err != nil || !slices.ContainsFunc(verbs, allows) {
			return false
		}
	}

	return true
}

// describesPatterns is coversPatterns for the topics of a group, with any right that lets the subject see a topic.
func describesPatterns(subject *policy.Subject, g *state.Group) bool {
	verbs := append([]policy.Verb{session.Describing.Verb}, session.Describing.Or...)
	return coversPatterns(subject, g.Spec.Topics, verbs...)
}

// isVisible reports whether a subject may see all topics that the group consumes. If not, its lag is only a minimum.
func (g anyGroup) isVisible(subject *policy.Subject, view *state.View) bool {
	if g.kafka != nil {
		for o := range view.KafkaPositions(g.kafka) {
			if p, _ := view.Partition(o.Partition); !session.MayUse(subject, p.Topic) {
				return false
			}
		}
		return true
	}

	visible := describesPatterns(subject, g.native)

	// A deny rule may take single topics out of an allowed pattern.
	view.TopicsOf(&g.native.Spec, func(t *state.Topic) bool {
		visible = visible && session.MayUse(subject, t.Name)
		return visible
	})

	return visible
}

// isBlocked reports whether a dead letter from the topic origin waits in the topic t, because the members of a group
// may not read it. A group without members is judged by its past users.
func isBlocked(p *policy.Policy, view *state.View, info *protocol.GroupInfo, t *state.Topic, origin topic.Name) bool {
	if origin == "" || origin == t.Name {
		return false
	}

	var identities []string
	for _, m := range info.Members.List {
		identities = append(identities, m.Identity)
	}

	kafka, isKafka := view.KafkaGroup(topic.Name(info.Name))
	if isKafka {
		identities = kafka.Principals()
	}
	if len(identities) == 0 {
		// The creator comes first, and is often no worker.
		users := view.GroupUsers(topic.Name(info.Name))
		identities = users[min(1, max(len(users)-1, 0)):]
	}

	// Any Kafka member may own the partition. A native group offers the record to all its members.
	if isKafka {
		mayNotRead := func(who string) bool { return !p.For(who).Decide(policy.Subscribe, origin).Allow }
		return t.Spec.Queue && slices.ContainsFunc(identities, mayNotRead)
	}

	mayRead := func(who string) bool { return p.For(who).Decide(policy.Consume, origin).Allow }
	return !slices.ContainsFunc(identities, mayRead)
}
