package session

import (
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/protocol/topicregex"
)

// MayBeAssigned reports whether the broker may assign a topic to a subject's member of a Kafka group.
func MayBeAssigned(subject *policy.Subject, name topic.Name) bool {
	denied := subject.Decide(policy.Consume, name).Reason == policy.ReasonDenied
	return !denied && Subscribing.Decide(subject, name).Allow
}

// MatchingGroups returns the sorted groups that use a topic, including those that do so by a regular expression.
//
// The expressions of identities that may not read the topic are not even compiled. If a reader has too many, the rest
// count as matches. That loses no record, and the reader could have named the topic anyway.
//
// It can still take seconds, so the caller must hold an Account.Matching. It should get the view only then, or each
// waiting request would keep an old state in memory.
func MatchingGroups(p *policy.Policy, view *state.View, name topic.Name) []topic.Name {
	groups := append(view.MatchingGroups(name), regexGroups(p, view, name)...)
	slices.Sort(groups)
	return slices.Compact(groups)
}

// regexGroups returns those of the MatchingGroups that use a regular expression. A group may appear more than once.
func regexGroups(p *policy.Policy, view *state.View, name topic.Name) (groups []topic.Name) {
	probes := map[string]*topicregex.Probe{} // by identity; nil if it may not read the topic

	for group, regex := range view.KafkaRegexes() {
		probe, known := probes[regex.Principal]
		if !known && MayBeAssigned(p.For(regex.Principal), name) && !view.IdentityRevoked(regex.Principal) {
			probe = topicregex.NewProbe(name)
		}
		probes[regex.Principal] = probe

		if probe != nil && probe.MayMatch(regex.Text) {
			groups = append(groups, group)
		}
	}

	return groups
}
