package policy

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/identity/oidc"
	"github.com/waxwing-mq/waxwing/internal/principal"
)

// Grant is the certificate that an OIDC token is worth.
type Grant struct {
	Identity string
	Lifetime time.Duration
	Mark     string // belongs into the certificate; see CheckMark
	Line     int    // of the oidc rule

	// Tenant belongs into the certificate; see Admits. It is the name of a tenant claim and a hash of its value. It is
	// empty if the rule gives one identity to one tenant.
	Tenant string
}

// MissingKeyError means that this node lacks the key of a token. Another node may have it, or this one after a fetch.
type MissingKeyError struct {
	Issuer string // as the policy names it
	HasAny bool   // whether the node has other keys of that issuer
}

func (e *MissingKeyError) Error() string {
	if !e.HasAny {
		return fmt.Sprintf("this node has no keys of the issuer %s, and its log says why; ask another node", e.Issuer)
	}
	return fmt.Sprintf("the token is corrupt, or is signed with a key that this node has not received from the issuer "+
		"%s; if the key is new, try again in a few seconds", e.Issuer)
}

// reasonsMax is the most rules whose objections an error lists.
const reasonsMax = 3

// Exchange verifies a token, and returns what the first oidc rule that fits gives for it. fetched returns the keys of
// the issuers in OIDCIssuers.
//
// The error is a *MissingKeyError, or says which claim has failed. It is meant for the token's holder, who may be a
// stranger, so it does not reveal the values that the rules allow.
func (p *Policy) Exchange(t *oidc.Token, fetched func(issuer string) oidc.Issuer, now time.Time) (Grant, error) {
	var missing *MissingKeyError
	var reasons []string
	v := verifier{token: t, now: now, results: map[string]verdict{}}

	for _, r := range p.oidc {
		issuer := oidc.Issuer{Name: r.issuer, Keys: r.keys}
		if r.keys == nil {
			issuer = fetched(r.issuer)
		}

		// Until a node has read its own token, it cannot tell which tokens are from its Kubernetes.
		if issuer.Name != t.Issuer && issuer.Name != "" {
			continue
		}

		key, err := v.verify(r, issuer.Keys)
		if errors.Is(err, oidc.ErrUnknownKey) && r.keys == nil {
			missing = &MissingKeyError{Issuer: r.issuer, HasAny: len(issuer.Keys) > 0}
			continue
		}

		var grant Grant
		if err == nil {
			grant, err = r.grant(t, &issuer, key)
		}
		if err == nil {
			return grant, nil
		}
		reasons = append(reasons, r.refusal(err))
	}

	if missing != nil && !v.verified {
		return Grant{}, missing
	}
	return Grant{}, refusalOf(t.Issuer, reasons)
}

func (r *oidcRule) refusal(err error) string {
	return fmt.Sprintf("the oidc rule of line %d refuses the token: %v", r.line, err)
}

// refusalOf joins the reasons of all rules that have a token's issuer.
func refusalOf(issuer string, reasons []string) error {
	if len(reasons) == 0 {
		return fmt.Errorf(`no oidc rule of the policy has the token's issuer, %.200q (claim "iss")`, issuer)
	}

	if more := len(reasons) - reasonsMax; more > 0 {
		reasons = append(reasons[:reasonsMax], fmt.Sprintf("%d more rules refuse it", more))
	}
	return errors.New(strings.Join(reasons, "; "))
}

// verifier checks the signature of one token once for each issuer, however many rules that has.
type verifier struct {
	token    *oidc.Token
	now      time.Time
	results  map[string]verdict // by the rule's issuerID
	verified bool               // some issuer has signed the token
}

type verdict struct {
	key oidc.Key
	err error
}

func (v *verifier) verify(r *oidcRule, keys []oidc.Key) (oidc.Key, error) {
	result, known := v.results[r.issuerID]
	if !known {
		result.key, result.err = v.token.Verify(keys, v.now)
		v.results[r.issuerID] = result
	}

	v.verified = v.verified || result.key.Thumbprint != ""
	return result.key, result.err
}

// grant decides about a token that the rule's issuer has signed with key.
func (r *oidcRule) grant(t *oidc.Token, issuer *oidc.Issuer, key oidc.Key) (Grant, error) {
	if slices.Contains(issuer.APIAudiences, r.audience) {
		return Grant{}, errors.New("the rule's audience is that of the API server, so every server that a pod logs in " +
			"to could pose as that pod; give the rule an audience of its own")
	}

	id, err := r.identityFor(t.Audiences, t.Claims)
	if err != nil {
		return Grant{}, err
	}

	holder := r.holderParts(func(claim string) []string { return []string{t.Claims[claim]} })[0]
	mark := r.signerPart(key) + " " + holder
	return Grant{Identity: id, Lifetime: r.lifetime, Mark: mark, Line: r.line, Tenant: r.tenantOf(t.Claims)}, nil
}

// identityFor checks the audience and the conditions, and fills the claims into the rule's identity.
func (r *oidcRule) identityFor(audiences []string, claims oidc.Claims) (string, error) {
	if !slices.Contains(audiences, r.audience) {
		return "", fmt.Errorf(`the claim "aud" is %.200q; request a token for the rule's audience`,
			strings.Join(audiences, " "))
	}

	for _, name := range slices.Sorted(maps.Keys(r.conditions)) {
		value, ok := claims[name]
		if !ok {
			return "", missingClaim(name)
		}
		if !slices.Contains(r.conditions[name], value) {
			return "", fmt.Errorf("the claim %.64q is %.200q, which the rule does not list", name, value)
		}
	}

	parts := slices.Clone(r.identity.parts)
	for i, segment := range parts {
		name, isClaim, _ := parseCapture(segment)
		if !isClaim {
			continue
		}

		value, ok := claims[name]
		if !ok {
			return "", missingClaim(name)
		}
		if checkLiteral(value, principal.SPIFFE) != nil {
			return "", fmt.Errorf("the claim %q is %.200q, but a segment of an identity may only have A-Z, a-z, 0-9, "+
				"'.', '_' and '-'", name, value)
		}
		parts[i] = value
	}

	id := principal.Join(principal.SPIFFE, parts)
	if len(id) > identityBytesMax {
		return "", fmt.Errorf("with the token's claims, the identity has %d bytes; at most %d are allowed", len(id),
			identityBytesMax)
	}
	return id, nil
}

func missingClaim(name string) error {
	return fmt.Errorf("the token has no claim %.64q whose value is text, a number or a boolean", name)
}

// ErrRuleGone is the error of CheckMark.
var ErrRuleGone = errors.New("this certificate was issued for an OIDC token, and no oidc rule of the policy allows " +
	"it any more; if a rule still admits the token, get a new certificate")

// CheckMark returns ErrRuleGone unless some oidc rule still stands behind a certificate with this identity, Grant.Mark
// and lifetime. So removing a rule, a claim's value or a key ends the certificates that it has allowed. And no such
// certificate ever has a privileged verb, because no rule of a valid policy could yield such an identity.
//
// A mark has two hashes: of who has signed the token, and of the audience, the identity's template and the claims that
// the rule has checked.
func (p *Policy) CheckMark(id, mark string, lifetime time.Duration) error {
	signer, holder, _ := strings.Cut(mark, " ")
	scheme, parts := principal.Split(id)
	exact := &identityPattern{scheme: scheme, parts: parts}

	for _, r := range p.oidc {
		if r.signers[signer] && r.holders[holder] && r.couldYield(exact) && fitsLifetime(lifetime, r.lifetime) {
			return nil
		}
	}
	return ErrRuleGone
}

// fitsLifetime reports whether a certificate is within a rule's lifetime. A certificate has whole seconds, so its
// lifetime may have been rounded up.
func fitsLifetime(lifetime, allowed time.Duration) bool { return lifetime < allowed+time.Second }

// Admits reports whether some oidc rule could give this identity to a token with this Grant.Tenant.
func (p *Policy) Admits(id, tenant string) bool {
	scheme, parts := principal.Split(id)
	exact := &identityPattern{scheme: scheme, parts: parts}
	claim, digest, _ := strings.Cut(tenant, " ")
	isTenant := func(value string) bool { return digestOf(value) == digest }

	return slices.ContainsFunc(p.oidc, func(r *oidcRule) bool {
		listed := r.conditions[claim]
		return r.couldYield(exact) && (listed == nil || slices.ContainsFunc(listed, isTenant))
	})
}

// tenantOf returns the value of Grant.Tenant. The identity alone does not tell whether a tenant was taken out of a
// rule, because tenants may share one, and a claim such as sub is never part of it.
func (r *oidcRule) tenantOf(claims oidc.Claims) string {
	conditions := r.tenantConditions()
	i := slices.IndexFunc(conditions, func(claim string) bool { return len(r.conditions[claim]) > 1 })
	if i < 0 && r.identity.literal {
		return ""
	}

	claim := conditions[max(i, 0)]
	return claim + " " + digestOf(claims[claim])
}

// indexMarks computes the parts of all marks that the rule stands behind.
func (r *oidcRule) indexMarks() {
	r.signers = map[string]bool{}
	for _, key := range r.keys {
		r.signers[r.signerPart(key)] = true
	}
	if r.keys == nil {
		r.signers[r.signerPart(oidc.Key{})] = true
	}
	r.issuerID = digestOf(slices.Sorted(maps.Keys(r.signers))...)

	r.holders = map[string]bool{}
	for _, part := range r.holderParts(func(claim string) []string { return r.conditions[claim] }) {
		r.holders[part] = true
	}
}

// holderParts returns the second part of a mark, for each combination of values of the claims that have a condition.
func (r *oidcRule) holderParts(valuesOf func(claim string) []string) []string {
	// Without the template, a rule that lists two tenants would stand behind either one with the other's identity.
	parts := []string{digestOf(r.audience, r.identity.text)}

	for _, claim := range slices.Sorted(maps.Keys(r.conditions)) {
		var longer []string
		for _, part := range parts {
			for _, value := range valuesOf(claim) {
				longer = append(longer, digestOf(part, claim, value))
			}
		}
		parts = longer
	}
	return parts
}

// signerPart returns the first part of a mark. It leaves out a fetched key, because issuers replace those routinely.
// It has a key of the policy, because a thief with admin could put its own key under the name of a real issuer.
func (r *oidcRule) signerPart(key oidc.Key) string {
	if r.keys == nil {
		return digestOf(r.issuer)
	}
	return digestOf(r.issuer, key.Thumbprint)
}

// digestOf hashes a list of texts. Two digests fit into the 64 characters of an organizational unit (RFC 5280).
func digestOf(texts ...string) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%+q", texts))
	return hex.EncodeToString(sum[:14])
}
