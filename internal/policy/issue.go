package policy

import (
	"errors"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/waxwing-mq/waxwing/internal/principal"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// issueGrant is one identity pattern of a rule for Issue. Its captures stand for those of the binding.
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

// DecideIssue decides whether the subject may have a certificate issued for an identity. A node has all data, so only
// a pattern that spells out "broker" allows one.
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

// HasAnyRight reports whether the subject may do anything: whether the deny rules leave something of an allow rule. For
// a wildcard it asks about a name that no rule has.
func (s *Subject) HasAnyRight() bool {
	s.asked.Do(func() { s.hasAnyRight = s.findRight() })
	return s.hasAnyRight
}

func (s *Subject) findRight() bool {
	for _, r := range s.Rights() {
		if !r.Allow {
			continue
		}

		separator := "."
		if r.Verb == Issue {
			separator = "/"
		}

		for n := range witnessTail {
			const fresh = "-" + freshSegment // a denied prefix such as "a*" must not cover it
			tail := strings.Repeat("_"+separator, n) + fresh
			witness := strings.NewReplacer("*", fresh, ">", tail).Replace(r.Pattern)
			if r.Verb != Issue && r.Verb != Manage { // their resources are patterns
				witness = topic.Unescape(witness)
			}
			if d, err := s.Explain(r.Verb, witness); d.Allow || err != nil && n == 0 { // err: no room for the witness
				return true
			}
		}
	}
	return false
}
