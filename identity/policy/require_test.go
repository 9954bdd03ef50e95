package policy_test

import (
	"testing"

	"github.com/waxwing-mq/waxwing/identity/policy"
)

// TestStrictestRequirement: requirements of the document, of roles and of bindings add up, and none relaxes another.
func TestStrictestRequirement(t *testing.T) {
	p := compile(t, []byte(`require: {max_age: 10s}
roles:
  strict: {require: {kex: hybrid, max_age: 5s}}
bindings:
  - {identity: "spiffe://x/ops/{name}", roles: [strict]}
  - {identity: spiffe://x/ops/short, require: {max_age: 1s}}
  - {identity: "spiffe://x/*/long", require: {max_age: 1h}}
`))

	document := policy.Requirements{MaxAgeMs: 10_000, MaxAgeLine: 1}
	role := policy.Requirements{HybridKex: true, KexLine: 3, MaxAgeMs: 5000, MaxAgeLine: 3}
	for path, want := range map[string]policy.Requirements{
		"unbound": document, "client/long": document, "ops/a": role, "ops/long": role, "ops/unsafe.capture": role,
		"ops/short": {HybridKex: true, KexLine: 3, MaxAgeMs: 1000, MaxAgeLine: 6},
	} {
		if got := p.For("spiffe://x/" + path).Requirements(); got != want {
			t.Errorf("%s: %+v, want %+v", path, got, want)
		}
	}
}
