package policy

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/waxwing-mq/waxwing/identity/oidc"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/principal"
	"github.com/waxwing-mq/waxwing/internal/units"
)

// OIDCSince is the cluster version that added the section oidc. An older node cannot compile a document that has it,
// and would deny everything.
const OIDCSince format.ClusterVersion = 3

// The lifetime of a certificate that is issued for an OIDC token.
const (
	lifetimeDefault = time.Hour
	lifetimeMin     = time.Minute
	lifetimeMax     = 7 * 24 * time.Hour
)

// tenantClaims say whose token it is, and its holder cannot choose them. An issuer may serve everybody, so each rule
// needs a condition on one of these. GitHub has repository_id, and GitLab project_id.
var tenantClaims = []string{"namespace", "repository_id", "project_id", "sub"}

// privilegedVerbs are never given to the holder of an OIDC token.
const privilegedVerbs = verbSet(1<<Admin | 1<<Issue | 1<<Backup)

// oidcRule gives an identity to the holders of certain tokens.
type oidcRule struct {
	line       int
	issuer     string     // a URL, or oidc.Kubernetes
	keys       []oidc.Key // nil if nodes fetch them
	audience   string
	conditions map[string][]string // the allowed values of claims
	identity   identityPattern     // its captures are the names of claims
	lifetime   time.Duration

	issuerID         string          // equal for rules with the same issuer and the same keys
	signers, holders map[string]bool // the parts of the marks that this rule stands behind; see Policy.CheckMark
}

// oidcRules reads the section oidc.
func (p *parser) oidcRules(n *yaml.Node) {
	p.doc.namesOIDC = true
	combinations := 0

	p.list(n, "oidc", oidcRulesMax, func(_ int, item *yaml.Node) {
		r := &oidcRule{line: item.Line, lifetime: lifetimeDefault, conditions: map[string][]string{}}
		before := len(p.problems)
		p.fields(item, "an oidc rule",
			field{"issuer", func(n *yaml.Node) { r.issuer, _ = parsed(p, n, "issuer", parseIssuer) }},
			field{"audience", func(n *yaml.Node) { r.audience, _ = parsed(p, n, "audience", parseExactValue) }},
			field{"claims", func(n *yaml.Node) { p.conditions(n, r) }},
			field{"identity", func(n *yaml.Node) { r.identity, _ = parsed(p, n, "identity", parseIdentityTemplate) }},
			field{"lifetime", func(n *yaml.Node) { r.lifetime, _ = parsed(p, n, "lifetime", p.parseLifetime) }},
			field{"keys", func(n *yaml.Node) { r.keys, _ = parsed(p, n, "keys", parseKeys) }},
		)
		if len(p.problems) > before {
			return
		}

		if err := r.check(); err != nil {
			p.problem(item, "%s", err)
			return
		}

		combinations += r.combinations()
		if combinations > combinationsMax {
			p.problem(item, "with this rule, the oidc rules allow more than %d combinations of values; list fewer values",
				combinationsMax)
			return
		}

		r.indexMarks()
		p.doc.oidc = append(p.doc.oidc, r)
	})
}

func (p *parser) conditions(n *yaml.Node, r *oidcRule) {
	p.mapping(n, "claims", func(claim string, at, values *yaml.Node) {
		if claim == "iss" || claim == "aud" {
			p.problem(at, "the claim %s needs no condition; the keys issuer and audience check it", claim)
			return
		}

		before := len(p.problems)
		p.list(values, fmt.Sprintf("the condition on %.64q", claim), patternsMax, func(_ int, item *yaml.Node) {
			if value, ok := parsed(p, item, "a claim's value", parseExactValue); ok {
				r.conditions[claim] = append(r.conditions[claim], value)
			}
		})
		if len(p.problems) == before && len(r.conditions[claim]) == 0 {
			p.problem(at, "the condition on %.64q has no value, so no token could meet it", claim)
		}
	})
}

func parseIssuer(s string) (string, error) {
	if err := oidc.CheckURL(s); err != nil && s != oidc.Kubernetes {
		return "", fmt.Errorf("issuer: unless it is the word %s, %w", oidc.Kubernetes, err)
	}
	return s, nil
}

func parseExactValue(s string) (string, error) {
	if strings.Contains(s, "*") {
		return "", fmt.Errorf("%.64q has a '*', but oidc rules have no wildcards; list each value", s)
	}
	return s, nil
}

func (p *parser) parseLifetime(s string) (time.Duration, error) {
	p.noteSpelling(s, strictDuration)
	d, err := units.ParseDuration(s)
	if err != nil || d < lifetimeMin || d > lifetimeMax {
		return 0, fmt.Errorf("lifetime must be a duration from %v to %v, not %.32q", units.Duration(lifetimeMin),
			units.Duration(lifetimeMax), s)
	}
	return d, nil
}

// parseKeys is stricter than a fetch, because the author of a policy can remove a key that is of no use.
func parseKeys(s string) ([]oidc.Key, error) {
	keys, unusable, err := oidc.ParseKeys([]byte(s))
	switch {
	case err != nil:
		return nil, fmt.Errorf("keys: %w", err)
	case unusable != nil:
		return nil, fmt.Errorf("keys: %s", strings.ReplaceAll(unusable.Error(), "\n", "; "))
	case len(keys) == 0:
		return nil, errors.New("keys has no key; leave it out, and the nodes fetch the keys from the issuer")
	}
	return keys, nil
}

// parseIdentityTemplate reads a SPIFFE ID in which whole segments may be claims, such as {namespace}.
func parseIdentityTemplate(s string) (identityPattern, error) {
	const example = "such as spiffe://example.org/ns/{namespace}/sa/{name}"
	if !strings.HasPrefix(s, principal.SPIFFE) || strings.ContainsAny(s, "*>") {
		return identityPattern{}, errors.New("the identity of an oidc rule must be a SPIFFE ID without wildcards, " + example)
	}

	template, err := parsePattern(s)
	if err != nil {
		return identityPattern{}, err
	}

	// The first part is the trust domain.
	switch prefix := template.literalPrefix(); {
	case len(prefix) < 2:
		return identityPattern{}, errors.New("the identity's path must begin with a fixed segment, " + example)
	case prefix[1] == "client" || prefix[1] == "broker":
		return identityPattern{}, fmt.Errorf("identities below %s/ are never issued for OIDC tokens; choose another "+
			"prefix, %s", prefix[1], example)
	}
	return template, nil
}

// literalPrefix returns the segments before the first capture.
func (p *identityPattern) literalPrefix() []string {
	first := slices.IndexFunc(p.parts, isVariable)
	if first < 0 {
		return p.parts
	}
	return p.parts[:first]
}

// isVariable reports whether a segment of a valid pattern is a wildcard or a capture.
func isVariable(segment string) bool { return segment == "*" || strings.HasPrefix(segment, "{") }

// check returns an error if a rule is incomplete, or unsafe by itself.
func (r *oidcRule) check() error {
	switch {
	case r.issuer == "" || r.audience == "" || r.identity.text == "":
		return errors.New("an oidc rule needs issuer, audience, claims and identity")
	case r.issuer == oidc.Kubernetes && r.keys != nil:
		return errors.New("the keys of the issuer kubernetes come from the API server; for another cluster, give the " +
			"URL that is in the claim iss of its tokens")
	case len(r.tenantConditions()) == 0:
		return fmt.Errorf("an oidc rule needs a condition on one of the claims %s, because its issuer may serve "+
			"everybody; for example, claims: {namespace: [shop]}", strings.Join(tenantClaims, ", "))
	case len(r.conditions) > conditionsMax:
		return fmt.Errorf("an oidc rule may have conditions on at most %d claims", conditionsMax)
	}
	return r.checkTenantsDiffer()
}

// combinations returns in how many ways a token can meet the conditions. It stops counting above combinationsMax.
func (r *oidcRule) combinations() int {
	count := 1
	for _, values := range r.conditions {
		count = min(count*len(values), combinationsMax+1)
	}
	return count
}

// tenantConditions returns the tenant claims on which the rule has a condition.
func (r *oidcRule) tenantConditions() []string {
	return slices.DeleteFunc(slices.Clone(tenantClaims), func(claim string) bool { return r.conditions[claim] == nil })
}

// checkTenantsDiffer refuses a rule under which one tenant could choose the identity of another. With the identity
// apps/{name} and two namespaces, each could create a service account with a name that the other uses.
func (r *oidcRule) checkTenantsDiffer() error {
	// Without claims in the identity, the tenants share it on purpose.
	if r.identity.literal || slices.ContainsFunc(r.identity.parts, namesTenant) || r.hasOnlyTenantOf(r) {
		return nil
	}

	// A subject has characters that a segment cannot have.
	claim := r.tenantConditions()[0]
	segment := "{" + claim + "}"
	if claim == "sub" {
		segment = "{namespace}, {repository_id} or {project_id}"
	}
	return fmt.Errorf("the rule allows several values of %s, and one of them could take the identity of another; add "+
		"the segment %s to the identity", claim, segment)
}

// namesTenant reports whether a segment of an identity is a tenant claim.
func namesTenant(segment string) bool {
	claim, isClaim, _ := parseCapture(segment)
	return isClaim && slices.Contains(tenantClaims, claim)
}

// hasOnlyTenantOf reports whether both rules admit a single tenant, and the same one.
func (r *oidcRule) hasOnlyTenantOf(other *oidcRule) bool {
	return slices.ContainsFunc(tenantClaims, func(claim string) bool {
		return len(r.conditions[claim]) == 1 && slices.Equal(r.conditions[claim], other.conditions[claim])
	})
}

// mixesTenantsWith is checkTenantsDiffer for two rules. It reports whether a tenant of one could choose an identity
// that the other gives to somebody else.
func (r *oidcRule) mixesTenantsWith(other *oidcRule) bool {
	own, theirs := r.identity.parts, other.identity.parts
	if len(own) != len(theirs) || r.identity.literal && other.identity.literal || r.hasOnlyTenantOf(other) {
		return false
	}

	for i := range own {
		if r.agreesOnTenantAt(i, other) || other.agreesOnTenantAt(i, r) {
			return false
		}

		allowedByOther := func(text string) bool { return other.allowsSegment(i, text) }
		if texts := r.textsOfSegment(i); texts != nil && !slices.ContainsFunc(texts, allowedByOther) {
			return false
		}
	}
	return true
}

// agreesOnTenantAt reports whether a segment of the identity is the tenant, and means the same to the other rule.
func (r *oidcRule) agreesOnTenantAt(index int, other *oidcRule) bool {
	own, theirs := r.identity.parts[index], other.identity.parts[index]
	if !namesTenant(own) {
		return false
	}

	claim, _, _ := parseCapture(own)
	return own == theirs || other.spellsOutTenant(claim, theirs)
}

// spellsOutTenant reports whether a segment of the identity is a fixed text that stands for the rule's own value of a
// tenant claim. A rule without a condition on that claim lists its tenants in another way, so its author is believed.
func (r *oidcRule) spellsOutTenant(claim, segment string) bool {
	if isVariable(segment) || slices.ContainsFunc(r.identity.parts, namesTenant) {
		return false
	}

	admitted := r.conditions[claim]
	return admitted == nil || slices.Equal(admitted, []string{segment})
}

// checkOIDC checks the oidc rules against each other and against the bindings, once the whole document is read.
func (p *parser) checkOIDC() {
	privileged := slices.DeleteFunc(slices.Clone(p.doc.bindings), func(b *binding) bool { return !b.isPrivileged() })

	for i, r := range p.doc.oidc {
		if j := slices.IndexFunc(p.doc.oidc[:i], r.collidesWith); j >= 0 {
			p.problemAt(r.line, "this oidc rule and that of line %d differ in their issuer or keys, so each needs a "+
				"prefix of its own; make the identities differ before their first {claim}", p.doc.oidc[j].line)
		} else if j := slices.IndexFunc(p.doc.oidc[:i], r.mixesTenantsWith); j >= 0 {
			p.problemAt(r.line, "a tenant of this oidc rule or of that of line %d could take the identity of another; "+
				"make the identities differ in a fixed segment, or give both {namespace}, {repository_id} or {project_id} "+
				"in the same place", p.doc.oidc[j].line)
		}

		if j := slices.IndexFunc(privileged, func(b *binding) bool { return r.couldYield(&b.identity) }); j >= 0 {
			p.problemAt(r.line, "this oidc rule could yield an identity that the binding of line %d gives admin, issue "+
				"or backup; whoever can start a workload could get that permission; bind it to identities below client/",
				privileged[j].line)
		}
	}

	if n := len(issuersToFetch(p.doc.oidc)); n > oidcIssuersMax {
		p.problemAt(0, "the oidc rules fetch keys from %d issuers; at most %d are allowed", n, oidcIssuersMax)
	}
}

// isPrivileged reports whether a binding allows a privileged verb. It ignores deny rules, and so errs on the safe side.
func (b *binding) isPrivileged() bool {
	return slices.ContainsFunc(b.rules, func(r *rule) bool { return r.allow && r.verbs&privilegedVerbs != 0 })
}

// collidesWith reports whether two rules have different issuers, and the prefix of one is within that of the other.
// Many Kubernetes clusters have the same URL as their name, so an issuer is its name together with its keys.
func (r *oidcRule) collidesWith(other *oidcRule) bool {
	if r.issuerID == other.issuerID {
		return false
	}

	a, b := r.identity.literalPrefix(), other.identity.literalPrefix()
	shorter := min(len(a), len(b))
	return slices.Equal(a[:shorter], b[:shorter])
}

// couldYield reports whether some token could get an identity that matches a pattern.
func (r *oidcRule) couldYield(pattern *identityPattern) bool {
	own := r.identity.parts
	fits := len(own) == len(pattern.parts)
	if pattern.tail { // '>' stands for one segment or more
		fits = len(own) > len(pattern.parts)
	}
	if !fits || pattern.scheme != principal.SPIFFE {
		return false
	}

	for i, segment := range pattern.parts {
		if !isVariable(segment) && !r.allowsSegment(i, segment) {
			return false
		}
	}
	return true
}

// allowsSegment reports whether the segment with this index can have this text in an identity of the rule.
func (r *oidcRule) allowsSegment(index int, text string) bool {
	texts := r.textsOfSegment(index)
	return texts == nil || slices.Contains(texts, text)
}

// textsOfSegment returns the texts that the segment with this index can have, or nil if it can have any.
func (r *oidcRule) textsOfSegment(index int) []string {
	claim, isClaim, _ := parseCapture(r.identity.parts[index])
	if !isClaim {
		return r.identity.parts[index : index+1]
	}
	return r.conditions[claim]
}

// NamesOIDC reports whether the document has the section oidc, or tests for it.
func (p *Policy) NamesOIDC() bool { return p.namesOIDC }

// OIDCIssuers returns the issuers whose keys a node must fetch, in the form that oidc.Keyring takes.
func (p *Policy) OIDCIssuers() []string { return issuersToFetch(p.oidc) }

func issuersToFetch(rules []*oidcRule) (issuers []string) {
	for _, r := range rules {
		if r.keys == nil {
			issuers = append(issuers, r.issuer)
		}
	}

	slices.Sort(issuers)
	return slices.Compact(issuers)
}

// CheckTrustDomain returns an error if an oidc rule yields identities that a cluster of this trust domain cannot issue.
func (p *Policy) CheckTrustDomain(trustDomain string) error {
	for _, r := range p.oidc {
		if named := r.identity.parts[0]; named != trustDomain {
			return fmt.Errorf("line %d: the identity of this oidc rule is in the trust domain %s, but the cluster's is %s",
				r.line, named, trustDomain)
		}
	}
	return nil
}

// addTerms adds what the rule says about its identity, for Changes. The values of the first tenant claim have a term
// each, so that adding a namespace shows as just that.
func (r *oidcRule) addTerms(terms map[term]bool) {
	first := r.tenantConditions()[0]
	var rest strings.Builder
	for _, claim := range slices.Sorted(maps.Keys(r.conditions)) {
		if claim != first {
			fmt.Fprintf(&rest, ", %q in %q", claim, slices.Sorted(slices.Values(r.conditions[claim])))
		}
	}
	if r.keys != nil {
		rest.WriteString(", keys " + r.issuerID[:8])
	}

	for _, value := range r.conditions[first] {
		text := fmt.Sprintf("issued for %v to tokens of %q with audience %q, %s %q%s", units.Duration(r.lifetime),
			r.issuer, r.audience, first, value, rest.String())
		terms[term{text, true}] = true
	}
}
