package policy

import "github.com/waxwing-mq/waxwing/protocol/topic"

// DecidePattern decides whether the subject may use a verb on a pattern. The allow rules together must cover every name
// that the pattern matches. Names that a deny rule excludes are decided one by one at delivery; the pattern itself is
// denied only if the denies cover all of it. A pattern without a wildcard is decided like a name.
func (s *Subject) DecidePattern(v Verb, p topic.Pattern) Decision {
	if name, ok := p.Literal(); ok {
		return s.Decide(v, name)
	}
	if !v.HasResource() {
		return s.defaultDeny
	}
	if deny, _ := s.covering(v, p, false); deny != nil {
		return deny.decision
	}

	allow, alone := s.covering(v, p, true)
	if allow == nil {
		return s.denyUncovered(v, p)
	}

	d := allow.decision
	if !alone {
		d.Reason = ReasonCombined
	}
	return d
}

// AllowsWhole reports whether the subject may use a verb on every name that a pattern matches. Unlike DecidePattern, it
// leaves no name to a deny rule.
func (s *Subject) AllowsWhole(v Verb, p topic.Pattern) bool {
	for _, g := range s.grants {
		if !g.group && !g.rule.allow && g.rule.verbs.has(v) && g.pattern.Overlaps(p) {
			return false
		}
	}

	return s.DecidePattern(v, p).Allow
}

// covering finds out whether the allow rules cover p, or the deny rules if allow is false. It returns the first rule
// that covers p alone. If the rules cover p only together, it returns the first that overlaps p. Otherwise it returns
// nil.
func (s *Subject) covering(v Verb, p topic.Pattern, allow bool) (r *rule, alone bool) {
	var union []topic.Pattern
	var first *rule
	for _, g := range s.grants {
		if g.group || g.rule.allow != allow || !g.rule.verbs.has(v) || !g.pattern.Overlaps(p) {
			continue
		}
		if topic.Covered(p, []topic.Pattern{g.pattern}) {
			return g.rule, true
		}
		if first == nil {
			first = g.rule
		}
		union = append(union, g.pattern)
	}

	if first != nil && topic.Covered(p, union) {
		return first, false
	}
	return nil, false
}

// denyUncovered returns the denial of a pattern that the allow rules do not cover. The reason says if they cover a
// part.
func (s *Subject) denyUncovered(v Verb, p topic.Pattern) Decision {
	d := s.defaultDeny
	for _, g := range s.grants {
		if !g.group && g.rule.allow && g.rule.verbs.has(v) && g.pattern.Overlaps(p) {
			d.Reason = ReasonPartly
			break
		}
	}
	return d
}
