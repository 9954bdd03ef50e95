package policy

import (
	"fmt"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/waxwing-mq/waxwing/identity/oidc"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// testCase is one entry of the document's tests.
type testCase struct {
	identity string
	checks   []check
	topic    topic.Name // in place of identity, for a storage quota
	quotas   []Quota

	line  int
	token oidc.Claims // in place of identity, for the oidc rules
	gets  string      // the identity that the token must get, or getsNothing
}

// getsNothing says in a test that a token must be refused.
const getsNothing = "nothing"

// check is one line under can or cannot.
type check struct {
	text string
	line int
	want bool
	question
}

// TestFailure is a failed test of the document.
type TestFailure struct {
	Line     int
	Identity string
	Test     string // as written, like "publish orders.eu"
	Want     bool   // true if the test is listed under can, false under cannot
	Got      Decision
	Quota    Quota // for a quota test, in place of Want and Got: the quota that applies; Identity may then be a topic

	// Counterexample is set if Test has a pattern. It is Test with one of the pattern's names, and Got is about that.
	Counterexample string

	// TokenGets is set for the test of a token: what it gets in place of Identity, which the test expects.
	TokenGets string
}

func (f TestFailure) String() string {
	if f.TokenGets != "" {
		return fmt.Sprintf("line %d: the test expects that the token gets %s, but it gets %s", f.Line, f.Identity,
			f.TokenGets)
	}
	if f.Quota.Name != "" {
		return fmt.Sprintf("line %d: %s should have the quota %s, but has %v", f.Line, f.Identity, f.Test, f.Quota)
	}

	want, got := "can", "cannot"
	if !f.Want {
		want, got = got, want
	}

	if f.Counterexample != "" {
		got += " " + f.Counterexample
	}

	by := f.Got.Reason
	if f.Got.Rule != "" {
		by = fmt.Sprintf("%s: %s, line %d", by, f.Got.Rule, f.Got.Line)
	}
	return fmt.Sprintf("line %d: the test expects that %s %s %s, but it %s (%s)",
		f.Line, f.Identity, want, f.Test, got, by)
}

// Test runs the document's tests and returns those that fail.
func (p *Policy) Test() []TestFailure {
	var failures []TestFailure
	for _, t := range p.tests {
		if t.token != nil {
			if got, why := p.tryToken(t.token); got != t.gets {
				failures = append(failures, TestFailure{Line: t.line, Identity: t.gets, TokenGets: got + " (" + why + ")"})
			}
			continue
		}

		s := p.For(t.identity)
		for _, c := range t.checks {
			if failure, ok := c.run(s); !ok {
				failure.Identity = t.identity
				failures = append(failures, failure)
			}
		}

		for _, want := range t.quotas {
			if failure, ok := p.testQuota(&t, want); !ok {
				failures = append(failures, failure)
			}
		}
	}

	return failures
}

// run checks one line. A line with a pattern must hold for every name that matches.
func (c *check) run(s *Subject) (_ TestFailure, ok bool) {
	failure := TestFailure{Line: c.line, Test: c.text, Want: c.want}
	q := c.question
	if q.pattern != (topic.Pattern{}) {
		name, found := q.counterexample(s, c.want)
		if !found {
			return TestFailure{}, true
		}

		q.name = name
		failure.Counterexample = q.String()
	}

	failure.Got = q.ask(s)
	return failure, failure.Got.Allow == c.want
}

// tryToken returns the identity for a token with these claims, or getsNothing, and says which rules have decided. The
// claim "iss" names the issuer as the rules do.
func (p *Policy) tryToken(claims oidc.Claims) (id, why string) {
	var reasons []string
	for _, r := range p.oidc {
		if r.issuer != claims["iss"] {
			continue
		}

		id, err := r.identityFor([]string{claims["aud"]}, claims)
		if err == nil {
			return id, fmt.Sprintf("by the oidc rule of line %d", r.line)
		}
		reasons = append(reasons, r.refusal(err))
	}

	return getsNothing, refusalOf(claims["iss"], reasons).Error()
}

func (p *parser) tests(n *yaml.Node) {
	checks := 0
	p.list(n, "tests", testsMax, func(_ int, item *yaml.Node) {
		t := testCase{line: item.Line}
		before := len(p.problems)
		p.fields(item, "a test", append([]field{
			{"identity", func(n *yaml.Node) { p.testIdentity(n, &t.identity) }},
			{"can", func(n *yaml.Node) { p.checks(n, "can", true, &t) }},
			{"cannot", func(n *yaml.Node) { p.checks(n, "cannot", false, &t) }},
			{"topic", func(n *yaml.Node) { t.topic, _ = parsed(p, n, "topic", topic.ParseName) }},
			{"token", func(n *yaml.Node) { p.testToken(n, &t) }},
			{"gets", func(n *yaml.Node) { p.testGets(n, &t) }},
		}, p.limits(&t.quotas)...)...)
		if len(p.problems) == before && !t.complete() {
			p.problem(item, "a test needs an identity with can, cannot, publish or read, or a topic with storage, or a "+
				"token with gets")
		}

		checks += len(t.checks)
		if checks > checksMax && checks-len(t.checks) <= checksMax { // report only the test that crosses the limit
			p.problem(item, "the document has more than %d lines of can and cannot", checksMax)
		}
		p.doc.tests = append(p.doc.tests, t)
	})
}

// complete reports whether the test checks something, and names the identity or topic that its checks need.
func (t *testCase) complete() bool {
	if t.token != nil || t.gets != "" {
		hasOthers := t.identity != "" || t.topic != "" || len(t.checks)+len(t.quotas) > 0
		return t.token != nil && t.gets != "" && !hasOthers
	}

	if len(t.checks) > 0 && (t.identity == "" || t.topic != "") {
		return false
	}
	return len(t.checks) > 0 && len(t.quotas) == 0 || limitsFitTarget(t.quotas, t.identity != "", t.topic != "")
}

// testToken reads the claims of a made-up token.
func (p *parser) testToken(n *yaml.Node, t *testCase) {
	p.doc.namesOIDC = true
	t.token = oidc.Claims{}

	before := len(p.problems)
	p.mapping(n, "token", func(claim string, _, value *yaml.Node) {
		t.token[claim], _ = p.text(value, "a claim's value")
	})

	// Without these, every rule would refuse the token, and a test that expects that could never fail.
	if len(p.problems) == before && (t.token["iss"] == "" || t.token["aud"] == "") {
		p.problem(n, "the token of a test needs the claims iss and aud")
	}
}

func (p *parser) testGets(n *yaml.Node, t *testCase) {
	if n.Value == getsNothing {
		t.gets, _ = p.text(n, "gets")
		return
	}
	p.testIdentity(n, &t.gets)
}

// testIdentity reads an identity without wildcards.
func (p *parser) testIdentity(n *yaml.Node, into *string) {
	switch id, ok := parsed(p, n, "identity", parseIdentity); {
	case !ok:
	case !id.literal:
		p.problem(n, "a test needs one identity, without wildcard or capture")
	default:
		*into = id.text
	}
}

// checks reads the lines under can or cannot, such as "publish orders.eu".
func (p *parser) checks(n *yaml.Node, what string, want bool, t *testCase) {
	p.list(n, what, checksMax, func(_ int, item *yaml.Node) {
		s, ok := p.text(item, "a line of "+what)
		if !ok {
			return
		}

		verb, resource, _ := strings.Cut(s, " ")
		v, err := ParseVerb(verb)
		if err != nil {
			p.problem(item, "%s", err)
			return
		}

		q, err := parseQuestion(v, resource)
		if err != nil {
			p.problem(item, "%s", err)
			return
		}

		q.readIDAsPattern()
		if q.onGroups && v == Manage {
			p.doc.newSpelling = s
		}

		t.checks = append(t.checks, check{s, item.Line, want, q})
	})
}
