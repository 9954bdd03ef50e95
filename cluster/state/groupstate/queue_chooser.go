package groupstate

import (
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/feature"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// patternChoice says that an identity has added a pattern or a dead-letter topic to a native group after its
// creation. The group's other users have not agreed to that, so their rights alone attach it to no queue.
type patternChoice struct {
	pattern, by string
}

func patternChoices(f *codec.Fields, list *[]patternChoice) {
	codec.List(f, list, GroupUsersMax, func(f *codec.Fields, c *patternChoice) {
		codec.Str(f, &c.pattern, topic.MaxBytes)
		codec.Str(f, &c.by, field.PrincipalBytesMax)
	})
}

// PatternsOf returns the patterns of a group, and its dead-letter topic if it has one.
func PatternsOf(s *protocol.GroupSpec) []string {
	if s.DeadLetter == "" {
		return s.Topics
	}

	return slices.Concat(s.Topics, []string{s.DeadLetter})
}

// choosersOf returns the identities that have chosen a pattern. There are none if it is the creator's.
func (h *groupHistory) choosersOf(pattern string) (list []string) {
	for _, choice := range h.choices {
		if choice.pattern == pattern {
			list = append(list, choice.by)
		}
	}

	return list
}

// Choosers returns the identities that have made a group use a queue. The group may be attached only if one of them has
// a right on the queue. If anyUser is true, the right of any user is enough: the group's creator has chosen the queue,
// or a Kafka group has a commit or a partition in it. Regular expressions are not evaluated.
func (v *GroupView) Choosers(group topic.Name, queue *topicstate.Topic) (list []string, anyUser bool) {
	if g, ok := v.KafkaGroup(group); ok {
		return v.kafkaChoosers(g, queue)
	}

	g, ok := v.Group(group)
	if !ok {
		return nil, false
	}

	history := v.attachments.history(group)
	for _, pattern := range PatternsOf(&g.Spec) {
		if !topic.Match(pattern, queue.Name) {
			continue
		}

		choosers := history.choosersOf(pattern)
		if len(choosers) == 0 {
			return nil, true
		}
		list = append(list, choosers...)
	}

	return list, false
}

func (v *GroupView) kafkaChoosers(g *KafkaGroup, queue *topicstate.Topic) (list []string, anyUser bool) {
	if history := v.attachments.history(g.Name); slices.Contains(history.topics, queue.Name) {
		list = slices.Clone(history.lastMembers)
	}

	for i := range g.Members {
		if g.Members[i].namesTopic(g.ProtocolType, queue.Name) {
			list = append(list, g.Members[i].Principal)
		}
	}

	return list, len(list) == 0 || len(g.offsetsIn(queue)) > 0
}

// historyAfter returns the history that a group has after a change that gives it the settings next.
func (v *GroupView) historyAfter(g *Group, c *AlterGroup, next *protocol.GroupSpec) *groupHistory {
	old := v.attachments.history(g.Name)
	if !v.Has(feature.Attachments) {
		return old
	}

	named := PatternsOf(&c.Spec)

	h := *old
	h.choices = slices.DeleteFunc(slices.Clone(old.choices), func(choice patternChoice) bool {
		isRenewed := choice.by == c.By && slices.Contains(named, choice.pattern)
		return isRenewed || !slices.Contains(PatternsOf(next), choice.pattern)
	})

	for _, pattern := range named {
		hasChoosers := len(old.choosersOf(pattern)) > 0
		isNew := !slices.Contains(PatternsOf(&g.Spec), pattern)

		// A deployer may give its workers one more topic without having a right on it, as it could at the creation.
		_, notLiteral := topic.ParseName(pattern)
		isCreators := c.By == g.CreatedBy && notLiteral == nil

		if hasChoosers || isNew && !isCreators {
			h.choices = append(h.choices, patternChoice{pattern, c.By})
		}
	}

	h.choices = trimChoices(h.choices)
	return &h
}

// trimChoices drops the oldest choices beyond GroupUsersMax. It keeps the last choice of each pattern, because a
// pattern without one counts as the creator's. A group has far fewer patterns than that limit.
func trimChoices(choices []patternChoice) (kept []patternChoice) {
	excess := len(choices) - GroupUsersMax
	if excess <= 0 {
		return choices
	}

	for i, choice := range choices {
		samePattern := func(other patternChoice) bool { return other.pattern == choice.pattern }
		if excess > 0 && slices.ContainsFunc(choices[i+1:], samePattern) {
			excess--
			continue
		}
		kept = append(kept, choice)
	}

	return kept
}
