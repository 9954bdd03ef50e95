package policy_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// failuresOf runs one test line for an identity with some rules.
func failuresOf(t rapid.TB, rules, test string) []policy.TestFailure {
	t.Helper()
	document := fmt.Sprintf("bindings: [{identity: 'cn:a', %s}]\ntests: [{identity: 'cn:a', %s}]", rules, test)
	p, err := policy.Compile([]byte(document), 1)
	if err != nil {
		t.Fatalf("%s: %v", document, err)
	}
	return p.Test()
}

func TestPatternsInTestsMeanAllOrNone(t *testing.T) {
	const rules = `allow: [{verbs: [publish, consume], topics: [payments.eu, "orders.>", "x.>"],
  groups: ["team.a", "a::b"]},
  {verbs: [transact], transactional_ids: ["tx.1"]}, {verbs: [manage], topics: [">"]}],
  deny: [{verbs: [publish], topics: [orders.secret, "x.*", "x.*.>"]},
  {verbs: [consume, manage], topics: [other], groups: [billing]}]`

	for test, counterexample := range map[string]string{
		`cannot: ["publish payments.>"]`:    "can publish payments.eu",
		`cannot: ["publish *.eu"]`:          "can publish payments.eu",
		`can: ["publish orders.>"]`:         "cannot publish orders.secret",
		`can: ["publish payments.*"]`:       "cannot publish payments.x",
		`cannot: ["consume group:team.>"]`:  "can consume group:team.a",
		`cannot: ["consume group:a::*"]`:    "can consume group:a::b",
		`cannot: ["transact tx.*"]`:         "can transact tx.1",
		`can: ["manage group:b*"]`:          "cannot manage group:billing",
		`cannot: ["manage group:billing"]`:  "",
		`cannot: ["publish x.>"]`:           "",
		`cannot: ["publish payments.*.>"]`:  "",
		`can: ["publish orders.*.>"]`:       "",
		`cannot: ["consume group:other.>"]`: "",
	} {
		got := fmt.Sprint(failuresOf(t, rules, test))
		if counterexample == "" && got != "[]" || !strings.Contains(got, counterexample) {
			t.Errorf("%s: got %s, want the counterexample %q", test, got, counterexample)
		}
	}
}

func TestPatternsInTestsAgreeWithDecisions(t *testing.T) {
	segments := []string{"a", "ab", "abz", "az", "x", "z"}
	names := segments
	for from := 0; strings.Count(names[from], ".") < 3; from++ {
		for _, segment := range segments {
			names = append(names, names[from]+"."+segment)
		}
	}

	patterns := func(ends ...string) *rapid.Generator[string] {
		return rapid.Custom(func(t *rapid.T) string {
			start := rapid.SliceOfN(rapid.SampledFrom([]string{"a.", "ab.", "x.", "*."}), 0, 2).Draw(t, "start")
			return strings.Join(start, "") + rapid.SampledFrom(ends).Draw(t, "end")
		})
	}
	lists := rapid.SliceOfN(patterns("a", "ab", "x", "*", ">", "a*", "ab*"), 1, 4)
	counterexample := regexp.MustCompile(`but it \w+ publish (\S+)`)

	rapid.Check(t, func(t *rapid.T) {
		rule := func(label string) string {
			return label + `: [{verbs: [publish], topics: ["` + strings.Join(lists.Draw(t, label), `", "`) + `"]}]`
		}
		rules := rule("allow") + ", " + rule("deny")
		pattern := patterns("*", ">").Draw(t, "pattern")
		p, err := policy.Compile([]byte("bindings: [{identity: 'cn:a', "+rules+"}]"), 1)
		if err != nil {
			t.Fatal(err)
		}

		for list, want := range map[string]bool{"can": true, "cannot": false} {
			refutes := func(name string) bool {
				return topic.Match(pattern, topic.Name(name)) &&
					p.For("cn:a").Decide(policy.Publish, topic.Name(name)).Allow != want
			}

			failures := failuresOf(t, rules, fmt.Sprintf(`%s: ["publish %s"]`, list, pattern))
			if len(failures) > 0 {
				if named := counterexample.FindStringSubmatch(failures[0].String()); named == nil || !refutes(named[1]) {
					t.Fatalf("no counterexample in: %v", failures[0])
				}
				continue
			}

			for _, name := range names {
				if refutes(name) {
					t.Fatalf("%s publish %s passes in spite of %s", list, pattern, name)
				}
			}
		}
	})
}
