package manage

import (
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/group"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// coversPatterns reports whether one of the verbs is allowed on the whole of each pattern. It does not look at the
// topics, so it does not reveal whether a forbidden one exists.
func coversPatterns(subject *policy.Subject, patterns []string, verbs ...policy.Verb) bool {
	for _, text := range patterns {
		pattern, err := topic.ParsePattern(text)
		allows := func(verb policy.Verb) bool { return subject.AllowsWhole(verb, pattern) }
		if err != nil || !slices.ContainsFunc(verbs, allows) {
			return false
		}
	}

	return true
}

// describesPatterns is coversPatterns for the topics of a group, with any right that lets the subject see a topic.
func describesPatterns(subject *policy.Subject, g *groupstate.Group) bool {
	verbs := append([]policy.Verb{session.Describing.Verb}, session.Describing.Or...)
	return coversPatterns(subject, g.Spec.Topics, verbs...)
}

// mayTestHeaders reports whether a subject may learn which records of a topic a filter matches. Observers have such
// figures in the metrics.
func mayTestHeaders(subject *policy.Subject, name topic.Name) bool {
	return subject.Decide(policy.Subscribe, name).Allow || subject.Decide(policy.Consume, name).Allow ||
		subject.Has(policy.Observe).Allow
}

// seesWork reports whether a subject may learn what a group has done with single records of a topic. A group with
// filters works only on the records that they match.
func seesWork(subject *policy.Subject, g *groupstate.Group, name topic.Name) bool {
	return session.MayUse(subject, name) && (len(g.Spec.Filters) == 0 || mayTestHeaders(subject, name))
}

// seesAllWork is seesWork for all topics that the group can have. It does not look at which of them exist.
func seesAllWork(subject *policy.Subject, g *groupstate.Group) bool {
	mayTest := len(g.Spec.Filters) == 0 || subject.Has(policy.Observe).Allow ||
		coversPatterns(subject, g.Spec.Topics, policy.Subscribe, policy.Consume)
	return mayTest && describesPatterns(subject, g)
}

// seesDeadLetters is false if a group has a dead-letter topic that the subject may not use.
func seesDeadLetters(subject *policy.Subject, g *groupstate.Group) bool {
	name := g.Spec.DeadLetterTopic()
	return name == "" || session.MayUse(subject, name)
}

// aboveFloor stands in for the pending records of a cursor if a subject may not see the group's work.
func aboveFloor(cursor *groupstate.Cursor, end topic.Offset) uint64 {
	return uint64(max(end-cursor.AckFloor, 0))
}

// hideWork replaces those figures of a queue's group that depend on its filters.
func hideWork(view *state.View, g *groupstate.Group, queue *topicstate.Topic, attached *protocol.AttachedGroup) {
	attached.Dead = 0
	attached.Pending = 0

	for _, id := range queue.Partitions {
		cursor, _ := view.Cursor(g.ID, id)
		attached.Pending += aboveFloor(cursor, view.NextOffset(id))
	}
}

// hideLeases removes the leases that a subject may not see. The leader's counts include them, so they are replaced by
// counts of the listed leases.
func hideLeases(subject *policy.Subject, g *groupstate.Group, members *protocol.GroupMembers) {
	members.Work = slices.DeleteFunc(members.Work, func(w protocol.GroupWork) bool {
		return !seesWork(subject, g, topic.Name(w.Topic))
	})
	if seesAllWork(subject, g) {
		return
	}

	held := map[string]uint64{}
	for _, w := range members.Work {
		held[w.Member]++
	}

	members.InFlight = uint64(len(members.Work))
	for i := range members.List {
		members.List[i].Held = held[members.List[i].ID]
	}

	// A member without a connection is listed only because it holds records.
	listed := len(members.List)
	members.List = slices.DeleteFunc(members.List, func(m protocol.GroupMember) bool {
		return m.Node == "" && m.Held == 0
	})
	members.Count -= uint64(listed - len(members.List))
}

// lagReader returns a reader whose results the caller may see.
func lagReader(c *session.Caller, view *state.View) *group.LagReader {
	who := string(c.Peer.Principal)
	current := c.Node.Authority.Policy()
	subject := current.For(who)

	reader := c.Node.Groups.LagReader(view)
	reader.Viewer = group.Viewer{Identity: who, Policy: current.Version(),
		MayRead: func(name topic.Name) bool { return mayTestHeaders(subject, name) }}
	return reader
}

// isVisible reports whether a subject may see all topics that the group consumes. If not, its lag is only a minimum.
func (g anyGroup) isVisible(subject *policy.Subject, view *state.View) bool {
	if g.Kafka != nil {
		for o := range view.KafkaPositions(g.Kafka) {
			if p, _ := view.Partition(o.Partition); !session.MayUse(subject, p.Topic) {
				return false
			}
		}
		return true
	}

	return describesPatterns(subject, g.Native)
}

// isBlocked reports whether a dead letter from the topic origin waits in the topic t, because the members of a group
// may not read it. A group without members is judged by its past users.
func isBlocked(p *policy.Policy, view *state.View, info *protocol.GroupInfo, t *topicstate.Topic,
	origin topic.Name) bool {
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
