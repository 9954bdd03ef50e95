package principal_test

import (
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/internal/principal"
)

func TestWildcardsStayInTheirSegment(t *testing.T) {
	for _, c := range []struct{ pattern, id, want string }{ // want: the captures, or "no"
		{"dns:*.s.example", "dns:a.s.example", ""},
		{"dns:*.s.example", "dns:a.b.s.example", "no"},
		{"dns:*.s.example", "dns:s.example", "no"},
		{"dns:*.s.example", "dns:.s.example", "no"},
		{"dns:*.s.example", "dns:a.s.example.evil", "no"},
		{"dns:*.s.example", "dns:a.s.example.", "no"},
		{"dns:*.s.example", "dns:a.xs.example", "no"},
		{"dns:*.s.example", "cn:a.s.example", "no"},
		{"dns:{app}.{env}.example", "dns:web.prod.example", "app=web env=prod"},
		{"dns:a", "dns:a.b", "no"},
		{"dns:*", "dns:a.b", ""},
		{"dns:>", "dns:a.b", ""},
		{"dns:*", "dns:", "no"},
		{"dns:{all}", "dns:a.b", "all=a.b"},
		{"email:*@example.com", "email:a.b@example.com", ""},
		{"email:*@example.com", "email:a@b.example.com", "no"},
		{"email:*@example.com", "email:a.example.com", "no"},
		{"email:*@example.com", "email:a@evil.com@example.com", "no"},
		{"email:*@example.com", "email:a@example.com@evil.com", "no"},
		{"email:{who}@*.example.com", "email:Ann@eu.example.com", "who=Ann"},
		{"cn:Billing Service", "cn:Billing Service", ""},
		{"cn:Billing Service", "cn:billing service", "no"},
		{"cn:*", "cn:Billing Service", ""},
		{"spiffe://x/*", "spiffe://x/a/b", "no"},
		{"spiffe://x/>", "spiffe://x/a/b", ""},
		{"spiffe://x/>", "spiffe://x", "no"},
	} {
		var captured []string
		if !principal.Match(c.pattern, c.id, func(k, v string) { captured = append(captured, k+"="+v) }) {
			captured = []string{"no"}
		}
		if got := strings.Join(captured, " "); got != c.want {
			t.Errorf("%s and %s: got %q, want %q", c.pattern, c.id, got, c.want)
		}
		if got := principal.Join(principal.Split(c.id)); got != c.id {
			t.Errorf("%s was split and joined to %s", c.id, got)
		}
	}
}

func TestNamesAndPatterns(t *testing.T) {
	const neither, pattern, both = 0, 1, 2
	for text, want := range map[string]int{
		"dns:a-1._b.example": both, "email:Ann.B@example.com": both, "cn:Billing Service": both, "cn:a@B": both,
		"dns:*.example": pattern, "dns:{a}.*.example": pattern, "dns:*": pattern, "dns:>": pattern, "cn:{a}": pattern,
		"email:*@example.com": pattern, "email:a@*.example": pattern,
		"dns:A.example": neither, "dns:*.Example": neither, "dns:a..b": neither, "dns:a.b.": neither, "dns:a b": neither,
		"dns:a@b": neither, "dns:a*.b": neither, "dns:a.*": neither, "dns:a.>": neither, "dns:>.a": neither,
		"dns:a/b": neither, "dns:": neither, "email:a": neither, "email:a@b@c": neither, "email:@b": neither,
		"email:a@B": neither, "email:a@*": neither, "email:*.a@b": neither, "cn: a": neither, "cn:a ": neither,
		"cn:a  b": neither, "cn:a\tb": neither, "cn:a\u00a0b": neither, "cn:a/b": neither, "cn:*/b": neither,
		"cn:a *": neither, "cn:": neither,
	} {
		name, asPattern := principal.CheckName(text), principal.CheckPattern(text)
		if (name == nil) != (want == both) || (asPattern == nil) != (want != neither) {
			t.Errorf("%q: as a name: %v; as a pattern: %v", text, name, asPattern)
		}
	}

	// The Kelvin sign is "k" in lower case.
	for id, want := range map[string]string{"dns:A.B": "dns:a.b", "email:A@B.c": "email:A@b.c", "cn:A@B": "cn:A@B",
		"dns:\u212a.b": "dns:\u212a.b"} {
		if got := principal.Fold(id); got != want {
			t.Errorf("Fold(%q) = %q, want %q", id, got, want)
		}
	}
}
