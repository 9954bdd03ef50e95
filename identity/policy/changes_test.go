package policy_test

import (
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/identity/policy"
)

func TestChanges(t *testing.T) {
	const publish = `allow: [{verbs: [publish], topics: [a]}]`
	const sections = "\nquotas: [{topics: a, storage: 1GiB}, {identity: 'cn:x', read: 1MiB/s}]\nauto_create: [{topics: a}]"
	bind := func(text string) string { return "\nbindings: [{identity: 'cn:x', " + text + "}]" }

	for name, c := range map[string]struct{ old, next, want string }{
		"moved into a role, and to other lines": {bind(publish) + sections,
			"\n\nroles: {r: {" + publish + "}}" + bind("roles: [r]") + sections, ""},
		"a role changes": {"roles: {r: {" + publish + "}}" + bind("roles: [r]"),
			"roles: {r: {allow: [{verbs: [admin]}]}}" + bind("roles: [r]"),
			"+ cn:x is now allowed: admin|- cn:x is no longer allowed: publish a"},
		"a deny changes": {bind("deny: [{verbs: [publish], topics: [a]}]"), bind("deny: [{verbs: [backup]}]"),
			"+ cn:x is no longer denied: publish a|- cn:x is now denied: backup"},
		"another identity": {bind(publish), "bindings: [{identity: 'cn:*', " + publish + "}]",
			"+ cn:* is now allowed: publish a|- cn:x is no longer allowed: publish a"},
		"groups": {bind(publish), bind("allow: [{verbs: [publish, consume], topics: [a], groups: [g]}]"),
			"+ cn:x is now allowed: consume a|+ cn:x is now allowed: consume group:g"},
		"issue and transact": {bind("allow: [{verbs: [transact], transactional_ids: [t]}]"),
			bind("allow: [{verbs: [issue], identities: ['spiffe://a.example/client/*']}]"),
			"+ cn:x is now allowed: issue spiffe://a.example/client/*|- cn:x is no longer allowed: transact t"},
		"requirements": {"require: {kex: hybrid}" + bind(publish), bind(publish + ", require: {kex: hybrid}"),
			"+ every client is no longer required to have: kex hybrid|- cn:x is now required to have: kex hybrid"},
		"other sections": {bind(publish) + sections, bind(publish) + strings.ReplaceAll(sections, "topics: a", "topics: b"),
			"~ auto_create changes|~ quotas change"},
	} {
		compile := func(text string) *policy.Policy {
			p, err := policy.Compile([]byte(text), 1)
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			return p
		}

		if got := strings.Join(policy.Changes(compile(c.old), compile(c.next)), "|"); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
