package policy

import (
	"errors"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/waxwing-mq/waxwing/internal/principal"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// issueGrant is one identity pattern of a rule for Issue. A {name} in the pattern matches only the text that the
// binding has captured under that name.
type issueGrant struct {
	rule     *rule
	pattern  *identityPattern
	captured captures
}

// identities reads the patterns of a rule for Issue.
func (p *parser) identities(n *yaml.Node, r *rule) {
	parse := func(s string) (identityPattern, error) {
		if !strings.HasPrefix(s, principal.SPIFFE) {
			return identityPattern{}, errors.New("brokers only issue identities like spiffe://TRUST-DOMAIN/client/NAME")
		}
		return parsePattern(s)
	}
	p.list(n, "identities", patternsMax, func(_ int, item *yaml.Node) {
		if id, ok := parsed(p, item, "a pattern", parse); ok {
			r.identities = append(r.identities, id)
			p.countPattern(item)
		}
	})
}

// DecideIssue decides whether the subject may have a certificate issued for an identity. A node can read all data, so a
// node's identity is allowed only by a pattern that spells out "broker". Deny rules need not spell it out.
func (s *Subject) DecideIssue(id string) Decision {
	var best hit
	for _, g := range s.issues {
		same := true
		matches := principal.Match(g.pattern.text, id, func(name, value string) {
			want, _ := g.captured.get(name)
			same = same && want == value
		})
		if matches && same && (!g.rule.allow || isBroker(id) == isBroker(g.pattern.text)) {
			best.add(g.rule)
		}
	}

	return s.verdict(&best)
}

// text returns the pattern with its captures filled in.
func (g *issueGrant) text() string {
	text := g.pattern.text
	for _, c := range g.captured {
		text = strings.ReplaceAll(text, "{"+c.name+"}", c.value)
	}
	return text
}

// HasAnyRight reports whether the subject may do anything at all, that is, whether some allow rule is not fully
// cancelled by deny rules.
func (s *Subject) HasAnyRight() bool {
	s.anyRightOnce.Do(func() { s.hasAnyRight = s.findRight() })
	return s.hasAnyRight
}

// findRight looks for one allowed action. For each allow rule it makes up a sample name, with a segment that no rule
// names in place of each wildcard. Only a deny rule with a wildcard can match such a name.
func (s *Subject) findRight() bool {
	for _, r := range s.Rights() {
		if !r.Allow {
			continue
		}

		separator := "."
		if r.Verb == Issue {
			separator = "/"
		}

		// Try several lengths for '>', because deny rules with '*' may cover only some of them.
		for n := range sampleTailMax {
			const fresh = "-" + freshSegment // a denied prefix such as "a*" must not cover it
			tail := strings.Repeat("_"+separator, n) + fresh
			sample := strings.NewReplacer("*", fresh, ">", tail).Replace(r.Pattern)
			if r.Verb != Issue && r.Verb != Manage { // Explain takes a pattern for these two verbs, so their escapes stay
				sample = topic.Unescape(sample)
			}

			// If even the shortest sample is too long to be a name, assume that the rule allows something.
			d, err := s.Explain(r.Verb, sample)
			if d.Allow || err != nil && n == 0 {
				return true
			}
		}
	}
	return false
}
