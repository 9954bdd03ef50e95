package policy_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/identity/oidc"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/test/harness/oidctest"
)

const (
	podIdentity = "spiffe://td/ns/{namespace}/sa/{name}"
	podRule     = `{issuer: "https://k8s", audience: mq, claims: {namespace: [shop, bank]}, ` +
		`identity: "` + podIdentity + `"}`
)

func oidcSection(rules ...string) string { return "oidc:\n  - " + strings.Join(rules, "\n  - ") + "\n" }

// podRuleWith returns podRule with pairs of texts replaced.
func podRuleWith(oldAndNew ...string) string {
	return strings.NewReplacer(oldAndNew...).Replace(podRule)
}

// ruleFor returns a rule with these conditions, whose identities end with this path.
func ruleFor(conditions, path string) string {
	return podRuleWith("namespace: [shop, bank]", conditions, podIdentity, "spiffe://td/apps/"+path)
}

func withKeys(rule string, keys ...oidctest.Key) string {
	return strings.Replace(rule, "{", "{keys: '"+oidctest.KeySet(keys...)+"', ", 1)
}

func compileOIDC(t *testing.T, rules ...string) *policy.Policy {
	t.Helper()
	p, err := policy.Compile([]byte(oidcSection(rules...)), 1)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestUnsafeOIDCRulesAreRefused(t *testing.T) {
	one := func(oldAndNew ...string) string { return oidcSection(podRuleWith(oldAndNew...)) }
	beside := func(oldAndNew ...string) string { return oidcSection(podRule, podRuleWith(oldAndNew...)) }
	bound := func(identity, rule string) string {
		return oidcSection(podRule) + fmt.Sprintf("bindings: [{identity: %q, allow: [%s]}]", identity, rule)
	}
	const admin, privileged = "{verbs: [admin]}", "gives admin, issue or backup"
	const taken, ten = "could take the identity of", "[0, 1, 2, 3, 4, 5, 6, 7, 8, 9]"

	for _, c := range []struct{ document, want string }{
		{one("audience: mq, ", ""), "needs issuer, audience"},
		{one("audience: mq", "audience: '*'"), "no wildcards"},
		{one("claims: {namespace: [shop, bank]}, ", ""), "needs a condition"},
		{one("{namespace: [shop, bank]}", "{repository: [acme/shop]}"), "needs a condition"},
		{one("[shop, bank]", "[]"), "has no value"},
		{one("[shop, bank]", "shop"), "must be a list"},
		{one("[shop, bank]", "['shop-*']"), "no wildcards"},
		{one("https://k8s", "http://k8s"), "begins with https://"},
		{one("https://k8s", "https://user:secret@k8s"), "without a user"},
		{one("audience", "lifetime: 8d, audience"), "lifetime must be"},
		{one("audience", "lifetime: 0s, audience"), "lifetime must be"},
		{one("audience", `keys: '{"keys": [{"kty": "oct", "k": "YQ"}]}', audience`), "is a secret"},
		{one("audience", `keys: '{"keys": []}', audience`), "has no key"},
		{oidcSection(withKeys(podRuleWith("https://k8s", "kubernetes"), oidctest.NewKey(""))), "from the API server"},

		{one(podIdentity, "spiffe://td/{namespace}/{name}"), "fixed segment"},
		{one(podIdentity, "spiffe://{namespace}/ns/a"), "trust domain"},
		{one(podIdentity, "spiffe://td/client/{namespace}"), "never issued"},
		{one(podIdentity, "spiffe://td/broker/{namespace}"), "never issued"},
		{one(podIdentity, "spiffe://td/ns/a-{namespace}"), "whole segment"},
		{one(podIdentity, "spiffe://td/ns/{namespace}/>"), "without wildcards"},
		{one(podIdentity, "dns:{namespace}.example"), "SPIFFE ID"},
		{one(podIdentity, "spiffe://td/apps/{name}"), "add the segment {namespace}"},
		{one(podIdentity, "spiffe://td/apps/{name}", ", bank", ""), ""},
		{one(podIdentity, "spiffe://td/apps/shared"), ""},

		{beside("https://k8s", "https://other"), "prefix of its own"},
		{beside("https://k8s", "https://other", podIdentity, "spiffe://td/ns/a/b"), "prefix of its own"},
		{oidcSection(podRule, withKeys(podRule, oidctest.NewKey(""))), "prefix of its own"},
		{beside("https://k8s", "https://other", "/ns/", "/ns2/"), ""},
		{beside("shop", "lab"), ""},

		{oidcSection(ruleFor("namespace: [a]", "{name}"), ruleFor("namespace: [b]", "{name}")), taken},
		{oidcSection(ruleFor("namespace: [a]", "orders"), ruleFor("namespace: [b]", "{name}")), taken},
		{oidcSection(ruleFor("namespace: [a]", "{namespace}/{name}"), ruleFor("namespace: [b]", "{name}/{pod}")), taken},
		{oidcSection(ruleFor("namespace: [a]", "{namespace}/b"), ruleFor("namespace: [b]", "{name}/{namespace}")), taken},
		{oidcSection(ruleFor("namespace: [b]", "{name}/{namespace}"), ruleFor("namespace: [a]", "{namespace}/b")), taken},
		{oidcSection(ruleFor("namespace: [a]", "{namespace}/{name}"), ruleFor("namespace: [b]", "a/{namespace}")), taken},
		{oidcSection(ruleFor("namespace: [b]", "a/{name}"), ruleFor("namespace: [a, b]", "{namespace}/{name}")), taken},
		{oidcSection(ruleFor("namespace: [a]", "a/b"), ruleFor("namespace: [b]", "{name}/{namespace}")), taken},
		{oidcSection(ruleFor("namespace: [a]", "a/{name}"), ruleFor("namespace: [a, b]", "{namespace}/{name}")), ""},
		{oidcSection(ruleFor("namespace: [c]", "d/{name}"), ruleFor("namespace: [a, b]", "{namespace}/{name}")), ""},
		{oidcSection(ruleFor("sub: [a, b]", "{workflow}")), taken},
		{oidcSection(ruleFor("sub: [a, b]", "{namespace}/{name}")), ""},
		{oidcSection(ruleFor("namespace: [a]", "{name}"), ruleFor("namespace: [a], name: [x]", "{name}")), ""},
		{oidcSection(ruleFor("namespace: [a]", "a/{name}"), ruleFor("namespace: [b]", "b/{name}")), ""},
		{oidcSection(ruleFor("namespace: [a]", "shared"), ruleFor("namespace: [b]", "shared")), ""},
		{oidcSection(ruleFor("sub: [x]", "a/{name}"), ruleFor("namespace: [a, b]", "{namespace}/{name}")), ""},
		{oidcSection(ruleFor("sub: [a], name: [x]", "{name}"), ruleFor("sub: [b], name: [y]", "{name}")), ""},

		{oidcSection(ruleFor("sub: "+ten+", a: "+ten+", b: "+ten+", c: "+ten, "x")), ""},
		{oidcSection(ruleFor("sub: "+ten+", a: "+ten+", b: "+ten+", c: "+ten+", d: [1, 2]", "x")), "combinations"},

		{bound("spiffe://td/>", admin), privileged},
		{bound("spiffe://td/ns/shop/sa/admin", admin), privileged},
		{bound("spiffe://td/*/{a}/*/admin", "{verbs: [backup]}"), privileged},
		{bound("spiffe://td/ns/bank/>", "{verbs: [issue], identities: ['spiffe://td/client/*']}"), privileged},
		{oidcSection(podRule) + "roles: {r: {allow: [" + admin + "]}}\nbindings: [{identity: 'spiffe://td/ns/>', " +
			"roles: [r]}]", privileged},
		{bound("spiffe://td/client/*", admin), ""},
		{bound("spiffe://td/ns/ops/sa/admin", admin), ""},
		{bound("spiffe://td/ns/shop/sa/admin/>", admin), ""},
		{bound("spiffe://td/>", "{verbs: [observe]}"), ""},

		{oidcSection(podRule) + "tests: [{token: {namespace: shop}, gets: nothing}]", "needs the claims iss and aud"},
		{oidcSection(podRule) + "tests: [{token: {iss: a, aud: b}}]", "a token with gets"},
	} {
		_, err := policy.Compile([]byte(c.document), 1)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s\ngot the error %v, want %q", c.document, err, c.want)
		}
	}
}

// exchange presents a token to a node that has fetched these keys from every issuer.
func exchange(t *testing.T, p *policy.Policy, token string, fetched ...oidctest.Key) (policy.Grant, error) {
	parsed, err := oidc.Parse([]byte(token))
	if err != nil {
		t.Fatal(err)
	}

	keys, _, _ := oidc.ParseKeys([]byte(oidctest.KeySet(fetched...)))
	return p.Exchange(parsed, func(name string) oidc.Issuer {
		return oidc.Issuer{Name: strings.Replace(name, oidc.Kubernetes, "https://own", 1), Keys: keys,
			APIAudiences: []string{"api"}}
	}, time.Now())
}

func TestARefusalNamesTheClaimButNotTheAllowedValues(t *testing.T) {
	key := oidctest.NewKey("k")
	p := compileOIDC(t, podRule, podRuleWith("https://k8s", "kubernetes", "mq", "api", "/ns/", "/own/"))
	pod := func(namespace, account string) oidctest.Claims {
		return oidctest.Pod("https://k8s", "mq", namespace, account, "pod")
	}

	grant, err := exchange(t, p, key.Sign(pod("shop", "orders")), key)
	if err != nil || grant.Identity != "spiffe://td/ns/shop/sa/orders" || grant.Lifetime != time.Hour {
		t.Errorf("got %+v, %v", grant, err)
	}

	for _, c := range []struct {
		claims oidctest.Claims
		want   string
	}{
		{pod("lab", "orders"), `"namespace" is "lab"`},
		{pod("Shop", "orders"), `"namespace" is "Shop"`},
		{pod("shop", ""), `no claim "name"`},
		{pod("shop", "a/b"), "a segment of an identity"},
		{pod("shop", ".."), "a segment of an identity"},
		{pod("shop", "*"), "a segment of an identity"},
		{pod("shop", "a%2Fb"), "a segment of an identity"},
		{pod("shop", strings.Repeat("a", 3000)), "at most"},
		{oidctest.With(pod("shop", "orders"), "aud", "vault"), `"aud" is "vault"`},
		{oidctest.With(pod("shop", "orders"), "aud", []string{"vault", "mq2"}), `"aud"`},
		{oidctest.With(pod("shop", "orders"), "aud", nil), `"aud"`},
		{oidctest.With(pod("shop", "orders"), "iss", "https://k8s/"), `"iss"`},
		{oidctest.With(pod("shop", "orders"), "iss", "kubernetes"), `"iss"`},
		{oidctest.With(pod("shop", "orders"), "iss", nil), `"iss"`},
		{oidctest.Pod("https://own", "api", "shop", "orders", "pod"), "that of the API server"},
	} {
		_, err := exchange(t, p, key.Sign(c.claims), key)
		if err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "bank") {
			t.Errorf("%.300v: got the error %v, want %q", c.claims, err, c.want)
		}
	}
}

func TestClustersWithOneNameKeepTheirPrefixes(t *testing.T) {
	east, west := oidctest.NewKey("k"), oidctest.NewKey("k")
	p := compileOIDC(t, withKeys(podRuleWith("/ns/", "/east/"), east), withKeys(podRuleWith("/ns/", "/west/"), west),
		podRule)
	claims := oidctest.Pod("https://k8s", "mq", "shop", "orders", "pod")

	if grant, err := exchange(t, p, west.Sign(claims)); grant.Identity != "spiffe://td/west/shop/sa/orders" {
		t.Errorf("got %+v, %v; want an identity in the west", grant, err)
	}

	// Only a rule without keys of its own is a reason to ask another node.
	_, err := exchange(t, p, oidctest.NewKey("new").Sign(claims))
	if _, missing := errors.AsType[*policy.MissingKeyError](err); !missing {
		t.Errorf("an unknown key: got %v", err)
	}
	_, err = exchange(t, p, west.Sign(oidctest.With(claims, "aud", "vault")))
	if _, missing := errors.AsType[*policy.MissingKeyError](err); missing || err == nil {
		t.Errorf("a known key and another audience: got %v", err)
	}
}

func TestACertificateEndsWithItsRule(t *testing.T) {
	key, other := oidctest.NewKey("k"), oidctest.NewKey("other")
	token := key.Sign(oidctest.Pod("https://k8s", "mq", "shop", "orders", "pod"))
	shared := podRuleWith(podIdentity, "spiffe://td/ns/all")

	for _, c := range []struct {
		name, before, after string
		stays               bool
	}{
		{"another namespace leaves", podRule, podRuleWith(", bank", ""), true},
		{"the lifetime grows", podRule, podRuleWith("audience", "lifetime: 2h, audience"), true},
		{"a key is added", withKeys(podRule, key), withKeys(podRule, other, key), true},
		{"another pod is listed", ruleFor("namespace: [shop], pod: [pod]", "x"),
			ruleFor("namespace: [shop], pod: [new, pod]", "x"), true},

		{"only another pod is listed", ruleFor("namespace: [shop], pod: [pod]", "x"),
			ruleFor("namespace: [shop], pod: [new]", "x"), false},
		{"the lifetime shrinks", podRule, podRuleWith("audience", "lifetime: 59m, audience"), false},
		{"it had another tenant's identity", podRuleWith("{namespace}", "bank", ", bank", ""), podRule, false},
		{"its account's name becomes a tenant's", ruleFor("namespace: [shop]", "{name}"),
			ruleFor("namespace: [shop, orders]", "{namespace}"), false},
		{"its audience leaves", podRule, podRuleWith("mq", "other"), false},
		{"its namespace leaves", podRule, podRuleWith("shop, ", ""), false},
		{"its namespace leaves a shared identity", shared, strings.Replace(shared, "shop, ", "", 1), false},
		{"its account is left out", podRule, podRuleWith("{namespace: [", "{name: [billing], namespace: ["), false},
		{"its key is removed", withKeys(podRule, other, key), withKeys(podRule, other), false},
		{"a thief's key is removed", withKeys(podRule, key), podRule, false},
		{"another issuer gets the prefix", podRule, podRuleWith("https://k8s", "https://other"), false},
		{"the rule gets another prefix", podRule, podRuleWith("/ns/", "/pods/"), false},
	} {
		grant, err := exchange(t, compileOIDC(t, c.before), token, key)
		if err != nil {
			t.Fatal(err)
		}
		if err := compileOIDC(t, c.after).CheckMark(grant.Identity, grant.Mark, grant.Lifetime); (err == nil) != c.stays {
			t.Errorf("%s: got %v, but the certificate should stay valid: %t", c.name, err, c.stays)
		}
	}
}

func TestAReplacedRuleStillAdmitsTheSameHolder(t *testing.T) {
	key := oidctest.NewKey("k")
	token := key.Sign(oidctest.Pod("https://k8s", "mq", "shop", "orders", "pod"))
	const own, other = `"system:serviceaccount:shop:orders"`, `"system:serviceaccount:bank:orders"`
	bySubject := func(subjects string) string { return ruleFor("sub: ["+subjects+"]", "{namespace}") }

	for _, c := range []struct {
		name, before, after string
		admits              bool
	}{
		{"another audience", podRule, podRuleWith("mq", "other"), true},
		{"another issuer", podRule, podRuleWith("https://k8s", "https://other"), true},
		{"another tenant claim", ruleFor("namespace: [shop]", "{namespace}"), bySubject(own), true},
		{"another subject of a fixed identity", ruleFor("sub: ["+own+"]", "x"), ruleFor("sub: ["+other+"]", "x"), true},

		{"another prefix", podRule, podRuleWith("/ns/", "/pods/"), false},
		{"its subject leaves", bySubject(own + "," + other), bySubject(other), false},
		{"its subject is replaced", bySubject(own), bySubject(other), false},
	} {
		grant, err := exchange(t, compileOIDC(t, c.before), token, key)
		if err != nil {
			t.Fatal(err)
		}
		if got := compileOIDC(t, c.after).Admits(grant.Identity, grant.Tenant); got != c.admits {
			t.Errorf("%s: admitted: %t, want %t", c.name, got, c.admits)
		}
	}
}

func TestTheTestsOfAPolicyTryItsOIDCRules(t *testing.T) {
	p, err := policy.Compile([]byte(oidcSection(podRule)+`tests:
  - {token: {iss: "https://k8s", aud: mq, namespace: shop, name: a}, gets: "spiffe://td/ns/shop/sa/a"}
  - {token: {iss: "https://k8s", aud: mq, namespace: lab, name: a}, gets: nothing}
  - {token: {iss: "https://k8s", aud: mq, namespace: bank, name: a}, gets: nothing}
  - {token: {iss: "https://k8s", aud: other, namespace: shop, name: a}, gets: "spiffe://td/ns/shop/sa/a"}`), 1)
	if err != nil {
		t.Fatal(err)
	}

	const want = `[line 6: the test expects that the token gets nothing, but it gets spiffe://td/ns/bank/sa/a ` +
		`(by the oidc rule of line 2) line 7: the test expects that the token gets spiffe://td/ns/shop/sa/a, but it gets ` +
		`nothing (the oidc rule of line 2 refuses the token: the claim "aud" is "other"; request a token for the ` +
		`rule's audience)]`
	if got := fmt.Sprint(p.Test()); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestChangesShowEveryNewWayToAnIdentity(t *testing.T) {
	old := compileOIDC(t, podRule)
	const added = "+ " + podIdentity + ` is now issued for 1h to tokens of "https://k8s" with audience "mq", namespace `

	for next, want := range map[string]string{
		podRuleWith("shop, bank", "bank, shop"): "",
		podRuleWith("bank", "bank, lab"):        added + `"lab"`,
		withKeys(podRule, oidctest.NewKey("")):  added + `"bank", keys `,
	} {
		got := strings.Join(policy.Changes(old, compileOIDC(t, next)), "\n")
		if !strings.HasPrefix(got, want) || (got == "") != (want == "") {
			t.Errorf("%s: got %q, want %q", next, got, want)
		}
	}
}
