package policy

import (
	"slices"
	"sync"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Subject has the rules of a policy for one principal.
type Subject struct {
	defaultDeny Decision // the decision when no rule matches
	topics      [verbEnd]node
	groups      [verbEnd]node
	plain       [verbEnd]hit // verbs without a resource
	grants      []grant      // by document order
	issues      []issueGrant

	require Requirements

	anyRightOnce sync.Once
	hasAnyRight  bool // computed on first use
}

// grant is one pattern of one rule.
type grant struct {
	rule    *rule
	pattern topic.Pattern
	group   bool
}

// has reports whether the pattern applies to a verb.
func (g *grant) has(v Verb) bool {
	return g.rule.verbs.has(v) && v.HasResource() && (!g.group || g.rule.groupsApplyTo(v))
}

// noSubject returns a subject without rules, which is denied everything for this reason.
func noSubject(version uint64, reason string) *Subject {
	return &Subject{defaultDeny: Decision{Version: version, Reason: reason}}
}

// bind adds the rules of a binding. If a captured segment is not valid in a topic, the binding allows nothing. Its deny
// rules still apply, and a pattern with that capture denies every name that matches its part before the captures.
func (s *Subject) bind(b *binding, caps captures) {
	s.require.tighten(b.require)
	safe := caps.safe()
	for _, r := range b.rules {
		if r.allow && !safe {
			continue
		}
		s.addPlain(r)
		s.addPatterns(r, r.topics, caps, false)
		s.addPatterns(r, r.groups, caps, true)
		for i := range r.identities {
			s.issues = append(s.issues, issueGrant{r, &r.identities[i], caps})
		}
	}
}

// addPlain adds the verbs of a rule that have no resource.
func (s *Subject) addPlain(r *rule) {
	for _, v := range Verbs() {
		// A deny rule for Issue excludes only the identities that it names, so it must not deny the verb as a whole.
		if r.verbs.has(v) && !v.HasResource() && (v != Issue || r.allow) {
			s.plain[v].add(r)
		}
	}
}

// addPatterns fills in the captures of a rule's templates, and inserts the patterns into the trie of each of its verbs.
func (s *Subject) addPatterns(r *rule, ts []template, caps captures, group bool) {
	for i := range ts {
		pattern, ok := ts[i].fill(caps)
		if r.allow && !ok { // the fallback pattern is wider, which is safe only for a deny rule
			continue
		}

		g := grant{r, pattern, group}
		s.grants = append(s.grants, g)
		for _, v := range Verbs() {
			switch {
			case !g.has(v):
			case group:
				s.groups[v].insert(pattern, r)
			default:
				s.topics[v].insert(pattern, r)
			}
		}
	}
}

// sort puts the grants into document order.
func (s *Subject) sort() {
	slices.SortStableFunc(s.grants, func(a, b grant) int { return a.rule.order - b.rule.order })
}

// Decide decides whether the subject may use a verb on a topic. It does not allocate. The decision names the first
// matching rule in the document, or the first matching deny rule if there is one.
func (s *Subject) Decide(v Verb, name topic.Name) Decision {
	if !v.HasResource() || name == "" {
		return s.defaultDeny
	}
	return s.decide(&s.topics[v], name)
}

// DecideGroup decides whether the subject may consume through a group of this name. The topics of the group need a
// decision of their own: Decide(Consume, topic).
func (s *Subject) DecideGroup(group topic.Name) Decision { return s.DecideOnGroup(Consume, group) }

// DecideOnGroup is DecideGroup for any verb that has groups.
func (s *Subject) DecideOnGroup(v Verb, group topic.Name) Decision {
	if !v.HasGroups() || group == "" {
		return s.defaultDeny
	}
	return s.decide(&s.groups[v], group)
}

// DecideManageGroup decides whether the subject may create, change or delete a group. Rules for Manage name groups
// among their topics, and deny rules also among their groups.
func (s *Subject) DecideManageGroup(group topic.Name) Decision {
	if d, isDenied := s.DeniesGroup(group); isDenied {
		return d
	}
	return s.Decide(Manage, group)
}

// DeniesGroup returns the first rule that denies Manage and has the group among its groups, if there is one.
func (s *Subject) DeniesGroup(group topic.Name) (_ Decision, isDenied bool) {
	d := s.decide(&s.groups[Manage], group)
	return d, d.Reason == ReasonDenied
}

func (s *Subject) decide(n *node, name topic.Name) Decision {
	var best hit
	n.find(string(name), &best)
	return s.verdict(&best)
}

// verdict combines the rules: deny beats allow, and without a rule the answer is deny.
func (s *Subject) verdict(h *hit) Decision {
	switch {
	case h.deny != nil:
		return h.deny.decision
	case h.allow != nil:
		return h.allow.decision
	}
	return s.defaultDeny
}

// Has decides on a verb without a resource. For Issue it says whether a rule allows any identity; see DecideIssue.
func (s *Subject) Has(v Verb) Decision {
	if v >= verbEnd {
		return s.defaultDeny
	}
	return s.verdict(&s.plain[v])
}

// Rights lists the rules for the subject in document order, verbs without a resource first. It includes denies, which
// limit every allow.
func (s *Subject) Rights() []Right {
	var rights []Right
	for _, v := range Verbs() {
		if d := s.Has(v); d.Rule != "" && v != Issue {
			rights = append(rights, Right{d.Allow, v, "", d.Rule, d.Line})
		}
	}

	for _, g := range s.grants {
		rights = append(rights, g.rights()...)
	}

	for _, g := range s.issues {
		decision := &g.rule.decision
		rights = append(rights, Right{decision.Allow, Issue, g.text(), decision.Rule, decision.Line})
	}
	return rights
}

// rights returns one Right for each verb of the grant.
func (g *grant) rights() []Right {
	decision, pattern := &g.rule.decision, g.pattern.String()
	if g.group {
		pattern = groupPrefix + pattern
	}
	var rights []Right
	for _, v := range Verbs() {
		if g.has(v) {
			rights = append(rights, Right{decision.Allow, v, pattern, decision.Rule, decision.Line})
		}
	}
	return rights
}
