package policy

import (
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
)

func TestDiffLines(t *testing.T) {
	long := strings.Repeat("same\n", 5000)
	many := func(word string) string { return strings.Repeat(word+"\n", 3000) }
	for name, c := range map[string]struct {
		a, b string
		want []string
	}{
		"equal":            {"a\nb\n", "a\nb\n", []string{}},
		"added at the end": {"a\n", "a\nb\n", []string{" a", "+b"}},
		"removed":          {"a\nb\nc\n", "a\nc\n", []string{" a", "-b", " c"}},
		"changed far in": {long + "x\n" + long, long + "y\n" + long, []string{"...", " same", " same", " same", "-x",
			"+y", " same", " same", " same", "..."}},
		"moved":          {"a\nb\nc\n", "c\na\nb\n", []string{"+c", " a", " b", "-c"}},
		"like a hunk":    {"@@ -1,2\n", "b\n", []string{"-@@ -1,2", "+b"}},
		"like context":   {"@@ -9,2\na\n", "@@ -9,2\nb\n", []string{" @@ -9,2", "-a", "+b"}},
		"only a newline": {"a", "a\n", []string{}},
	} {
		if got := DiffLines(c.a, c.b); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}

	if got := DiffLines(many("x"), many("y")); len(got) != 6000 || got[0] != "-x" || got[5999] != "+y" {
		t.Errorf("%d lines", len(got))
	}
}

func TestRanges(t *testing.T) {
	var r cli.Ranges
	for _, n := range []int{1, 3, 4, 5, 9} {
		r.Add(n)
	}

	if r.String() != "1, 3-5, 9" || r.Count != 5 {
		t.Errorf("%q, %d", &r, r.Count)
	}

	for n := 11; n < 400; n += 2 {
		r.Add(n)
	}

	if text := r.String(); !strings.HasSuffix(text, ", ...") || len(text) > 300 {
		t.Errorf("%q", text)
	}
}
