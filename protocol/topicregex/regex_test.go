package topicregex_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/protocol/topicregex"
)

func TestAnExpressionMatchesWholeNames(t *testing.T) {
	for name, c := range map[string]struct{ expr, matches, misses string }{
		"none":                 {"", "", "a"},
		"a literal":            {"orders", "orders", "orders.eu my.orders Orders"},
		"the shorter is first": {"a|ab", "a ab", "abc b"},
		"a lazy repetition":    {"a.*?", "a abc", "ba"},
		"an open quotation":    {`\Qa.b`, "a.b", "a-b a.bc"},
		"flags and classes":    {`(?i)a\p{L}\d`, "Ab1 aB2", "a11"},
		"any valid name":       {`[a-zA-Z0-9._-]{1,255}`, "a " + strings.Repeat("a", topic.MaxBytes), ""},
		"from librdkafka":      {"(^a.*)|(^b)", "a ab b", "ba ca"},
		"from franz-go":        {".*(?:(?:^a)|(?:b$)).*", "ac cb", "ca bc"},
	} {
		t.Run(name, func(t *testing.T) {
			regex, err := topicregex.Compile(c.expr)
			if err != nil {
				t.Fatal(err)
			}

			for want, names := range map[bool]string{true: c.matches, false: c.misses} {
				for name := range strings.FieldsSeq(names) {
					if regex.Match(topic.Name(name)) != want {
						t.Errorf("%s on %s: got %t, want %t", c.expr, name, !want, want)
					}
				}
			}
		})
	}
}

func TestMalformedAndCostlyExpressionsAreRefused(t *testing.T) {
	for name, c := range map[string]struct{ expr, want string }{
		"unbalanced":          {"a)|(b", "RE2"},
		"a lookahead":         {"(?!a).*", "RE2"},
		"not UTF-8":           {"\xff", "RE2"},
		"too long":            {strings.Repeat("a", topicregex.BytesMax+1), "4097 bytes"},
		"repetitions":         {"(a?b?){1000}", "instructions"},
		"open repetitions":    {"(a?b?){1000,}", "instructions"},
		"nested repetitions":  {"((abc){30}){30}", "instructions"},
		"a repeated class":    {`^\pL{900}$`, "instructions"},
		"Unicode classes":     {strings.Repeat(`\pL\PL`, 5), "Unicode"},
		"wide ranges":         {"(?i)" + strings.Repeat("[B-\U0001e000]", 9), "Unicode"},
		"escaped wide ranges": {"(?i)" + strings.Repeat(`[B-\x{1e000}]`, 9), "Unicode"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := topicregex.Compile(c.expr)
			if !errors.Is(err, topicregex.ErrInvalid) || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want an ErrInvalid about %q", err, c.want)
			}
		})
	}
}

func TestAnAnchorDoesNotMakeCompilingCostly(t *testing.T) {
	var optional strings.Builder
	for i := range 250 {
		fmt.Fprintf(&optional, `\%03o?`, 2*i+1)
	}

	allocations := testing.AllocsPerRun(1, func() {
		_, err := topicregex.Compile("^" + optional.String() + "$")
		if err != nil {
			t.Error(err)
		}
	})
	if allocations > 10_000 {
		t.Errorf("got %.0f allocations, want at most 10,000", allocations)
	}
}

func TestAProbeGivesUpOnlyOnCostlyExpressions(t *testing.T) {
	for format, want := range map[string]bool{`orders\.%d\..*`: false, `x{900}%d`: true, `\x{100}%d`: true} {
		probe := topicregex.NewProbe("jobs")
		for i := range 3_000 {
			probe.MayMatch(fmt.Sprintf(format, i%1_000))
		}

		if got := probe.MayMatch("other"); got != want {
			t.Errorf("after expressions like %s: got %t, want %t", format, got, want)
		}
	}
}
